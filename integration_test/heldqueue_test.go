package integration_test

import (
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// A quorum queue that has lost its majority takes messages and confirms none; here its leader sleeps. On the same channel RabbitMQ
// then confirms nothing else either.
func TestQueueThatConfirmsNothingHoldsUpOnlyItsOwnEvents(t *testing.T) {
	t.Parallel()
	o, l := newOutbox(t), newLedger()
	c := o.consume("fine")
	stuck := "stuck-" + o.exchange
	_, err := c.channel.QueueDeclare(stuck, true, false, false, false, amqp.Table{amqp.QueueTypeArg: amqp.QueueTypeQuorum})
	must(t, err)
	must(t, c.channel.QueueBind(stuck, "stuck", o.exchange, false, nil))
	uri, err := amqp.ParseURI(o.amqpURL)
	must(t, err)
	leader := func(verb string) {
		stacktest.Rabbitmqctl(t, "eval", fmt.Sprintf(`ok = sys:%s(whereis(binary_to_atom(<<"%s_%s">>, utf8))).`, verb, uri.Vhost, stuck))
	}
	leader("suspend")
	relay := o.relay("--confirm-timeout=2s").ready()
	o.insert(newLedger(), "stuck", 100)
	o.eventually("the destination is found out", func() bool {
		return o.count("select count(*) from "+o.events+" where waits_for = 'destination' and last_error like '%no confirm in time%'") > 0
	})
	for strings.Count(relay.log.String(), "lost the connection") < 5 { // each trial of a waiting event times out
		o.insert(l, "fine", 100)
		o.eventually("other events are published meanwhile", func() bool {
			return o.count("select count(*) from "+o.events+" where event_type = 'fine' and status <> 'PUBLISHED'") == 0
		})
	}
	if n := o.count("select count(*) from " + o.events + " where event_type = 'stuck' and status = 'PUBLISHED'"); n > 0 {
		t.Errorf("%d events are PUBLISHED that nobody can have confirmed", n)
	}
	leader("resume")
	o.allPublished()
	if n := o.count("select count(*) from " + o.events + " where attempts > 1"); n > 0 {
		t.Errorf("%d events paid for it", n)
	}
	relay.stop()
	o.reconcile(l, c)
}
