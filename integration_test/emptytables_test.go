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
	relay := o.relay(noScan).ready()
	o.insert(l, "new", 3)
	o.reconcile(l, c)
	o.mustRun(append([]string{"doctor"}, o.flags()...)...)
	if code, said := o.run("migrate"); code != 0 || !strings.Contains(said, "up to date") {
		t.Errorf("migrate: exit code %d and %s", code, said)
	}
	relay.stop()
}

// A test suite empties all tables between its tests, which insert as many events as the one before, more, or fewer.
func TestTablesAreEmptiedWhileARelayRuns(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c, sent := o.consume(), 0
	relay := o.relay(noScan).ready()
	var truncate, deleteAll string
	must(t, o.pool.QueryRow(t.Context(), `select 'truncate ' || string_agg('outbox.' || tablename, ', ') || ' restart identity',
		string_agg('delete from outbox.' || tablename, '; ') from pg_tables where schemaname = 'outbox'`).Scan(&truncate, &deleteAll))
	for _, empty := range []string{truncate, deleteAll} {
		for _, key := range []string{"", "key"} {
			for _, n := range []int{1, 1, 1, 20, 20, 150, 3} {
				o.exec("select outbox.enqueue('a', '1', 'e', '{}', ordering_key => $1) from generate_series(1, $2)", key, n)
				sent += n
				o.eventually("the events arrive without a scan", func() bool { return c.events() == sent })
				o.exec(empty)
			}
		}
	}
	relay.ready().stop()
	o.mustRun("migrate")
	o.mustRun("status")
	o.relay().ready().stop()
}
