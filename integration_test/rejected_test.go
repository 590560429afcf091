package integration_test

import (
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

const rejects = "a queue rejects messages: its events wait, no attempt is spent, one is tried at a time"

// A nack is no event's fault: one of two queues with the same binding is full and rejects. The other gets each event at once and few
// copies, no event spends an attempt, and all events are PUBLISHED when the full queue has room again.
func TestFullQueueCostsNobodyAnything(t *testing.T) {
	t.Parallel()
	o, l := newOutbox(t), newLedger()
	healthy := o.consume()
	const many, room = 200, 500
	full := "full-" + o.exchange
	queue(t, healthy, full, amqp.Table{"x-max-length": room, "x-overflow": "reject-publish"}, o.exchange, "#")
	for range room {
		must(t, healthy.channel.Publish("", full, false, false, amqp.Publishing{}))
	}
	relay := o.relay("--max-attempts=2", noScan).ready()
	o.insert(l, "full", many)
	o.eventually("the healthy queue gets each event", func() bool { return healthy.events() == many })
	o.eventually("repeats are tried, one at a time", func() bool { return healthy.messages() >= many+5 })
	healthy.mu.Lock()
	for id, deliveries := range healthy.deliveries {
		if len(deliveries) > 4 {
			t.Errorf("the healthy queue got %d copies of %s", len(deliveries), id)
		}
	}
	healthy.mu.Unlock()
	if n := o.count("select count(*) from " + o.events + ` where status in ('PENDING', 'PUBLISHING') and last_error like '%is full, has no leader%no attempt is spent%'`); n != many {
		t.Errorf("%d events say why they wait, want %d", n, many)
	}
	_, err := healthy.channel.QueuePurge(full, false)
	must(t, err)
	o.allPublished()
	if n := o.count("select count(*) from " + o.events + " where attempts <> 1"); n > 0 {
		t.Errorf("%d events paid for it", n)
	}
	relay.logged(rejects)
	relay.stop()
	t.Logf("%d copies of %d events", healthy.messages()-many, many)
}

// All routing keys of an event type share one trial a second. The next relay finds the waiting events, and sends them all after one trial.
func TestFullQueueOfManyRoutingKeys(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	healthy := o.consume()
	const many = 3000
	full := "full-" + o.exchange
	queue(t, healthy, full, amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"}, o.exchange, "#")
	const ownKeys = "--routing-key={{.EventType}}.{{.ID}}"
	relay := o.relay(ownKeys, noScan).ready()
	began := time.Now()
	o.insert(newLedger(), "full", many)
	o.eventually("each event is sent, and some again", func() bool { return healthy.events() == many && healthy.messages() >= many+3 })
	relay.stop()
	if copies := healthy.messages() - many; copies > 10+int(time.Since(began).Seconds()) {
		t.Errorf("the healthy queue got %d copies in %s", copies, time.Since(began))
	}
	_, err := healthy.channel.QueueDelete(full, false, false, false)
	must(t, err)
	relay = o.relay(ownKeys, noScan)
	o.allPublished()
	if n := o.count("select count(*) from " + o.events + " where attempts <> 1"); n > 0 {
		t.Errorf("%d events paid for it", n)
	}
	relay.stop()
}

// Two queues of one event type are full, and only the second gets room. The trials would reach its events only after more than 15 minutes.
func TestRedeliverPassesAQueueThatStaysFull(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume("recovers")
	const stuck, recovering = 1000, 20
	for _, key := range []string{"stays", "recovers"} {
		queue(t, c, key+"-"+o.exchange, amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"}, o.exchange, key)
	}
	o.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, routing_key)
		select 'test', '1', 'full', '{}', case when n <= $1 then 'stays' else 'recovers' end from generate_series(1, $1::int + $2::int) n`, stuck, recovering)
	relay := o.relay(noScan).ready()
	await := func(want int, condition string) {
		t.Helper()
		o.eventually(condition, func() bool { return o.count("select count(*) from outbox.events where "+condition) == want })
	}
	await(stuck+recovering, "waits_for = 'destination'")
	_, err := c.channel.QueueDelete("recovers-"+o.exchange, false, false, false)
	must(t, err)
	o.exec("select outbox.redeliver(array(select id from outbox.events where routing_key = 'recovers'), 'its queue has room')")
	await(recovering, "status = 'PUBLISHED' and routing_key = 'recovers'")
	await(stuck, "waits_for = 'destination'")
	relay.stop()
}
