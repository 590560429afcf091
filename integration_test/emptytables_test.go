package integration_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestSchemaFromADumpWithoutData(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.insert(newLedger(), "not in the dump", 3)
	dump, err := stacktest.PostgresCommand(t, "pg_dump", "--schema-only", o.databaseURL).Output()
	must(t, err)
	o.exec("drop schema outbox cascade")
	restore := stacktest.PostgresCommand(t, "psql", "--no-psqlrc", "-1", "-v", "ON_ERROR_STOP=1", o.databaseURL)
	restore.Stdin = bytes.NewReader(dump)
	if out, err := restore.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	o.pool.Reset() // because of its prepared statements

	c, l := o.consume(), newLedger()
	relay := o.relay(noScan).asleep(o)
	o.insert(l, "new", 3)
	o.reconcile(l, c)
	o.mustRun(append([]string{"doctor"}, o.flags()...)...)
	if code, said := o.run("migrate"); code != 0 || !strings.Contains(said, "up to date") {
		t.Errorf("migrate: exit code %d and %s", code, said)
	}
	relay.stop()
}
