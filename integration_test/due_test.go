package integration_test

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

// What becomes due sends no notification, and no scan finds it in these tests.

func TestScheduledEventsComeWhenTheyAreDue(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	relay := o.relay(noScan).ready()
	o.insertDue(newLedger(), "much later", 1, "now() + interval '1 hour'") // until which the relay must not sleep
	l := newLedger()
	for _, test := range []struct {
		name, availableAt string
		events            int
	}{
		{"one after another", "now() + interval '1 second' + n * interval '10 milliseconds'", 100},
		{"many at once", "now() + interval '1 second'", 1000},
		{"the latest first", "now() + interval '2 seconds' - n * interval '20 milliseconds'", 50},
	} {
		o.insertDue(l, test.name, test.events, test.availableAt)
		o.eventually(test.name+": all are consumed", func() bool { return c.events() == l.count() })
	}
	relay.stop()
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, e := range l.committed {
		if at := c.deliveries[id][0].at; at.Before(e.due) {
			t.Errorf("an event that was due at %s came at %s", e.due, at)
		}
	}
}

func TestRetriesComeWhenTheyAreDue(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume("routed")
	relay := o.relay(noScan, "--backoff-base=5s", "--backoff-max=5s", "--max-attempts=1000").ready()
	o.insert(newLedger(), "returned", 1)
	o.eventually("it has failed", func() bool { return o.count("select count(*) from "+o.events+" where status = 'FAILED'") == 1 })
	must(t, c.channel.QueueBind(c.queue, "returned", o.exchange, false, nil))
	o.allPublished()
	// Each failure is in the timeline, with the time until which the event had to wait. On a busy machine there may be several.
	if early := o.count(`select count(*) from (
		select (e->>'until')::timestamptz as due, lead((e->>'at')::timestamptz, 1, published_at) over (order by n) as retried
		from ` + o.events + `, jsonb_array_elements(timeline) with ordinality as t (e, n)) failures where retried < due`); early > 0 {
		t.Errorf("%d retries came before they were due", early)
	}
	o.eventually("the retry is counted as due", func() bool { return relay.metric(`outbox_events_claimed_total{reason="due"}`) > 0 })
	relay.stop()
}

// queue declares and binds one that the test's clean-up deletes.
func queue(t *testing.T, c *consumer, name string, args amqp.Table, exchange, key string) {
	t.Helper()
	_, err := c.channel.QueueDeclare(name, false, true, false, false, args)
	must(t, err)
	must(t, c.channel.QueueBind(name, key, exchange, false, nil))
	t.Cleanup(func() { _, _ = c.channel.QueueDelete(name, false, false, false) })
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
