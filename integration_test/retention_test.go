package integration_test

import "testing"

// The archive is the one that docs/commands.md shows. No scan runs, so the deletion does not depend on one.
func TestWithoutRetentionEventsAreDeletedAndCanBeArchived(t *testing.T) {
	t.Parallel()
	o, l := newOutbox(t), newLedger()
	o.exec(newPage(t, "../docs/commands.md", o.databaseURL, o.amqpURL).blocks["archive"])
	c := o.consume()
	relay := o.relay("--retention=0", noScan).ready()
	o.add("dead", "aggregate_id, payload, exchange", "'1', '{}', repeat('ß', 255)")
	for range 2 { // the second time the relay has just found nothing to delete
		o.insert(l, "archived", 300)
		o.eventually("only the DEAD event is left", func() bool { return o.count("select count(*) from outbox.events") == 1 })
	}
	o.awaitFate("dead", "DEAD", 1, "")
	if n := o.count("select count(*) from archive.events where status = 'PUBLISHED' and published_at is not null"); n != l.count() {
		t.Errorf("%d of %d events are in the archive", n, l.count())
	}
	o.eventually("all are consumed", func() bool { return c.events() == l.count() })
	relay.stop()
}
