package integration_test

import "testing"

// No scan finds events in this test, so the resume has to wake the relay.
func TestPauseOutlastsARestart(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	command := func(name string) {
		t.Helper()
		if code, output := o.run(name, "--event-type=paused", "--reason=test", "--database-url="+o.databaseURL, "--schema="+o.schema); code != 0 {
			t.Fatalf("%s: %s", name, output)
		}
	}
	count := func(condition string) int { return o.count("select count(*) from " + o.events + " where " + condition) }
	relay := o.relay(noScan).ready()
	command("pause")
	o.add("paused", "aggregate_id, payload, ordering_key", "'1', '{}', 'k'")
	o.add("held", "aggregate_id, payload, ordering_key", "'1', '{}', 'k'")
	o.eventually("the later event of the key is held", func() bool { return count("waits_for = 'key'") == 1 })
	relay.stop()

	const backlog = 1200
	o.insert(newLedger(), "paused", backlog)
	o.add("live", "aggregate_id, payload", "'1', '{}'")
	relay = o.relay(noScan).ready()
	o.awaitFate("live", "PUBLISHED", 1, "")
	relay.ready()
	if n := count("attempts > 0"); n != 1 {
		t.Fatalf("%d events were claimed during the pause, want only the live one", n)
	}
	o.eventually("the metrics show a pause, and no late event", func() bool {
		return relay.metric("outbox_oldest_pause_age_seconds") > 0 && relay.metric("outbox_oldest_pending_age_seconds") == 0
	})

	command("resume")
	o.eventually("all are consumed", func() bool { return c.events() == backlog+3 })
	o.allPublished()
	if n := count("event_type = 'paused' and wake = 'bulk' and attempts = 1"); n != backlog+1 {
		t.Errorf("%d events were sent as bulk, want %d", n, backlog+1)
	}
	if count("event_type = 'held' and published_at > (select min(published_at) from "+o.events+" where ordering_key = 'k')") != 1 {
		t.Error("the held event has overtaken the paused one")
	}
	relay.stop()
}
