package integration_test

import (
	"fmt"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// takeMessage waits for a message in a queue, and does not acknowledge it.
func (o *outbox) takeMessage(c *consumer, queue string) (m amqp.Delivery) {
	o.tb.Helper()
	o.eventually("a message in "+queue, func() (ok bool) {
		var err error
		if m, ok, err = c.channel.Get(queue, false); err != nil {
			o.tb.Fatal(err)
		}
		return ok
	})
	return m
}

func TestRabbitMQObeysProperties(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume("none")
	queue(t, c, "work", amqp.Table{"x-max-priority": 9, "x-dead-letter-exchange": o.exchange, "x-dead-letter-routing-key": "dead"}, o.exchange, "work.*")
	queue(t, c, "dead", nil, o.exchange, "dead")
	queue(t, c, "replies", nil, o.exchange, "none")
	const columns = "aggregate_id, ordering_key, payload, properties"
	o.add("work.expires", columns, `1, 'a', '{}', '{"expiration": 0}'`)
	o.add("work.usual", columns, `1, 'a', '{}', null`)
	o.add("work.urgent", columns, `1, 'a', '{}', '{"priority": 9, "reply_to": "replies", "correlation_id": "call 7"}'`)
	relay := o.relay()
	o.allPublished()
	if m := o.takeMessage(c, "dead"); m.Type != "work.expires" {
		t.Errorf("%s has expired", m.Type)
	}
	request := o.takeMessage(c, "work")
	if request.Type != "work.urgent" {
		t.Fatalf("%s comes first", request.Type)
	}
	o.exec(`select outbox.enqueue('test', 1, 'reply', '{}', exchange => '', routing_key => $1,
		properties => jsonb_build_object('correlation_id', $2::text))`, request.ReplyTo, request.CorrelationId)
	if m := o.takeMessage(c, "replies"); m.CorrelationId != "call 7" {
		t.Errorf("the reply has the correlation id %q", m.CorrelationId)
	}
	relay.stop()
}

func TestImpossibleEventsHarmNoOthers(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	proxy, c, l := stacktest.NewProxy(t, o.amqpURL), o.consume(), newLedger()
	impossible := map[string]string{ // the error, and the values of properties and payload_bytes
		`property "expiration"`:                    `'{"expiration": "soon"}', null`,
		`property "priority"`:                      `'{"priority": 256}', null`,
		`property "reply_to"`:                      `'{"reply_to": "amq.rabbitmq.reply-to"}', null`,
		`property "app_id"`:                        `jsonb_build_object('app_id', repeat('é', 128)), null`,
		`property "user_id"`:                       `'{"user_id": "nobody"}', null`,
		"properties are not a JSON object":         `'[]', null`,
		"exactly one of payload and payload_bytes": `null, 'bytes'`,
	}
	relay := o.via(o.databaseURL, proxy.URL).relay().ready()
	connections := proxy.Accepted()
	for _, count := range []int{1, 199} {
		for reason, values := range impossible {
			o.exec("insert into "+o.events+` (aggregate_type, aggregate_id, event_type, payload, properties, payload_bytes)
				select 'test', $1, 'same', '{}', `+values+" from generate_series(1, $2)", reason, count)
			o.insert(l, "same", 10)
		}
	}
	o.eventually("each event is finished or DEAD", func() bool {
		return o.count("select count(*) from "+o.events+" where status in ('PENDING', 'PUBLISHING')") == 0 && c.events() >= l.count()
	})
	dead := o.count("select count(*) from " + o.events + " where status = 'DEAD' and attempts = 1 and strpos(last_error, aggregate_id) > 0")
	undisturbed := o.count("select count(*) from " + o.events + " where status = 'PUBLISHED' and timeline is null")
	if dead != 200*len(impossible) || undisturbed != l.count() || c.messages() != l.count() || proxy.Accepted() != connections {
		t.Errorf("%d DEAD, %d of %d undisturbed, %d messages, %d new connections", dead, undisturbed, l.count(), c.messages(), proxy.Accepted()-connections)
	}
	relay.stop()
}

// ORMs send NULL, JSON's null or no bytes for the columns that a producer does not set.
func TestUnusedColumnsOfAnORM(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	next, relay := o.mailbox(), o.relay()
	for values, want := range map[string]string{
		`'{}', null, null, null`:          "application/json {}",
		`'{}', '', 'null', 'null'`:        "application/json {}",
		`'null', 'bytes', 'null', 'null'`: "application/octet-stream bytes",
		`null, '', '{}', '{"type":null}'`: "application/octet-stream ",
	} {
		o.add("orm", "aggregate_id, bulk, mandatory, payload, payload_bytes, headers, properties", "1, null, null, "+values)
		if m := next(); m.ContentType+" "+string(m.Body) != want || m.Type != "orm" {
			t.Errorf("%s: %+v", values, m)
		}
	}
	relay.stop()
}

func TestOnlyMandatoryFalseWaivesTheQueue(t *testing.T) {
	t.Parallel()
	for policy, statusOfNull := range map[string]string{"retry": "DEAD", "dead": "DEAD", "accept": "PUBLISHED"} {
		t.Run(policy, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			c := o.consume("order.paid", "subscribed")
			const columns = "aggregate_id, payload, mandatory, ordering_key, exchange"
			o.add("order.viewed", columns, "1, '{}', false, 'order/1', null")
			o.add("order.paid", columns, "1, '{}', null, 'order/1', null")
			o.add("subscribed", columns, "1, '{}', false, null, null")
			o.add("probe", columns, "1, '{}', false, null, 'amq.direct'")
			o.add("no exchange", columns, "1, '{}', false, null, 'typo'")
			o.add("null", columns, "1, '{}', null, null, null")
			o.add("true", columns, "1, '{}', true, null, null")
			relay := o.relay("--max-attempts=1", "--unroutable="+policy)
			o.awaitFate("order.viewed", "PUBLISHED", 1, "")
			o.awaitFate("probe", "PUBLISHED", 1, "")
			o.awaitFate("no exchange", "DEAD", 1, "typo")
			o.awaitFate("null", statusOfNull, 1, "")
			o.awaitFate("true", "DEAD", 1, "no queue is bound")
			o.eventually("the events with a queue arrive", func() bool { return c.events() == 2 })

			o.exec("select outbox.redeliver(array[id], 'test', queue => 'typo') from " + o.events + " where event_type = 'order.viewed'")
			o.awaitFate("order.viewed", "DEAD", 1, `there is no queue "typo"`)
			relay.stop()
		})
	}
}

func TestBrokersHeadersCrashNoQueue(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c, relay := o.consume("none"), o.relay()
	queue(t, c, "dead", nil, "amq.fanout", "")
	for _, kind := range []string{"classic", "quorum"} {
		if _, err := c.channel.QueueDeclare(kind, true, false, false, false, amqp.Table{"x-queue-type": kind, "x-dead-letter-exchange": "amq.fanout"}); err != nil {
			t.Fatal(err)
		}
		for _, headers := range []string{
			`"x-death": ["rejected"]`,
			`"x-death": [{"count": "1", "queue": "` + kind + `", "reason": "rejected"}]`,
			`"x-death": 1, "x-invalid-headers": {"x-death": 1}`,
			`"x-first-death-queue": [], "x-last-death-reason": 1, "x-delivery-count": "many"`,
			`"CC": [1, null, {}], "BCC": [[]]`,
		} {
			o.add(kind, "aggregate_id, payload, exchange, headers", fmt.Sprintf(`1, '{}', '', '{"x-tenant": "a", %s}'`, headers))
			if err := o.takeMessage(c, kind).Reject(false); err != nil {
				t.Fatal(err)
			}
			got := o.takeMessage(c, "dead").Headers
			if deaths, _ := got["x-death"].([]any); len(deaths) != 1 || got["x-first-death-queue"] != kind || got["x-tenant"] != "a" {
				t.Errorf("%s, %s: the dead letter has the headers %v", kind, headers, got)
			}
		}
	}
	relay.stop()
}
