package integration_test

import (
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// Two queues are bound for the same events. `redeliver --queue` sends events only to the queue that it names: also if the queue does not
// exist at first, and if RabbitMQ does not answer for a while.
func TestRedeliverToOneQueue(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	proxy := stacktest.NewProxy(t, o.amqpURL)
	billing, shipping, l := o.consume(), o.consume(), newLedger()
	relay := o.via(o.databaseURL, proxy.URL+slowHeartbeat).relay("--confirm-timeout=10s", "--unroutable=accept",
		"--backoff-base=50ms", "--backoff-max=200ms", "--max-attempts=1000").ready()
	o.insert(l, "missed", 10)
	o.reconcile(l, billing)
	o.reconcile(l, shipping)
	o.allPublished()
	redeliver := func(queue string) {
		t.Helper()
		code, said := o.run("redeliver", "--schema="+o.schema, "--event-type=missed", "--queue="+queue, "--reason=queue was unbound", "--yes")
		if code != 0 || !strings.Contains(said, "10 events will be sent again only to queue \""+queue) {
			t.Fatalf("exit code %d and %s", code, said)
		}
	}

	redeliver(billing.queue)
	o.eventually("the queue gets them again", func() bool { return billing.messages() == 20 })
	o.allPublished()

	redeliver("late")
	o.eventually("the events fail, because there is no such queue", func() bool {
		return o.count("select count(*) from "+o.events+` where status <> 'PUBLISHED' and last_error like 'there is no queue "late"%'`) == 10
	})
	queue(t, billing, "late", nil, o.exchange, "nothing")
	o.allPublished()
	if q, err := billing.channel.QueueDeclarePassive("late", false, true, false, false, nil); err != nil || q.Messages != 10 {
		t.Errorf("the new queue has %d messages, want 10: %v", q.Messages, err)
	}

	proxy.Stall()
	before := billing.messages()
	redeliver(billing.queue)
	relay.notReady("broker")
	proxy.Resume(t)
	o.eventually("the queue gets them after the outage", func() bool { return billing.messages() >= before+10 })
	o.allPublished()

	// The other queue gets this event after everything that was sent to it before.
	o.insert(l, "last", 1)
	o.eventually("the other queue gets the last event", func() bool { return shipping.events() == 11 })
	if n := shipping.messages(); n != 11 {
		t.Errorf("the other queue got %d messages of 11 events", n)
	}
	relay.stop()
}
