package integration_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestSchemaFromADumpWithoutData(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.insert(newLedger(), "not in the dump", 3)
	o.restore(o.dump("--schema-only"))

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

// docs/setup.md, "Moving an outbox to another database".
func TestMoveToADatabaseWhoseRelayHasRunBefore(t *testing.T) {
	t.Parallel()
	old := newOutbox(t)
	c, l := old.consume(), newLedger()
	old.relay().owns().stop()
	old.insert(l, "waits", 3)
	dump := old.dump("--data-only")

	moved := old.shard("outbox")
	moved.migrate()
	moved.relay().owns().kill()
	moved.exec("truncate outbox.source, outbox.owner, outbox.relays")
	moved.load(dump)
	moved.relay()
	moved.reconcile(l, c)
	const source = "select hashtext(id) from outbox.source"
	if moved.count(source) != old.count(source) {
		t.Error("the outbox has another source id now")
	}
}

// The dump is made while a relay runs, so it also names an owner that no longer exists.
func TestDeadEventHoldsItsKeyAfterARestore(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume("routable")
	enqueue := func(eventType, key string) {
		o.exec("select outbox.enqueue('a', '1', $1, '{}', ordering_key => $2)", eventType, key)
	}
	await := func(condition string, n int) {
		t.Helper()
		o.eventually(fmt.Sprint(n, " events with ", condition), func() bool { return o.count("select count(*) from outbox.events where "+condition) == n })
	}
	relay := o.relay(noScan, "--unroutable=dead").ready()
	enqueue("unroutable", "stuck")
	enqueue("routable", "stuck")
	await("status = 'DEAD' or waits_for = 'key'", 2)
	dump := o.dump()
	relay.stop()
	o.restore(dump)

	relay = o.relay(noScan).ready()
	enqueue("routable", "stuck")
	enqueue("routable", "free")
	await("status = 'PUBLISHED' and ordering_key = 'free'", 1)
	await("status = 'PENDING' and waits_for = 'key'", 2)
	o.eventually("only the other key's event is consumed", func() bool { return c.messages() == 1 })
	o.mustRun("discard", "--status=DEAD", "--reason=test", "--yes")
	o.eventually("the held events follow", func() bool { return c.events() == 3 })
	relay.stop()
}

// dump returns the output of pg_dump.
func (o *outbox) dump(flags ...string) []byte {
	o.tb.Helper()
	dump, err := stacktest.PostgresCommand(o.tb, "pg_dump", append(flags, o.databaseURL)...).Output()
	must(o.tb, err)
	return dump
}

// restore replaces the outbox with that of a dump.
func (o *outbox) restore(dump []byte) {
	o.tb.Helper()
	o.exec("drop schema outbox cascade")
	o.load(dump)
	o.pool.Reset() // because of its prepared statements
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
