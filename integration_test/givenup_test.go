package integration_test

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/inbox"
)

// A consumer gives up five events of one key. An operator corrects it, follows the advice of show for the first event, and redelivers the
// others with a filter.
func TestEventsThatAConsumerHasGivenUpAreFoundAndSentAgain(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.exec("create table effects (position serial, sequence bigint)")
	o.relay("--routing-key=shop.{{.EventType}}").ready()
	var isCorrected atomic.Bool
	o.consumeWithInbox("shop.order.placed", func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if !isCorrected.Load() {
			return fmt.Errorf("%w: no such currency", inbox.ErrPoison)
		}
		_, err := tx.Exec(ctx, "insert into effects (sequence) values ($1)", m.Sequence)
		return err
	})
	o.exec(`insert into outbox.events (id, aggregate_type, aggregate_id, event_type, payload, ordering_key)
		select gen_random_uuid(), 'order', '1', 'order.placed', '{}', 'order-1' from generate_series(1, 5)`)
	o.allPublished()
	o.eventually("all are given up, and the relay has reported", func() bool {
		return o.count("select count(*) from outbox.inbox_failures where is_given_up") == 5 && o.count("select count(*) from outbox.relays") == 1
	})
	wantOutput := func(pattern string, args ...string) []string {
		t.Helper()
		code, said := o.run(args...)
		match := regexp.MustCompile("(?s)" + pattern).FindStringSubmatch(said)
		if code != 0 || match == nil {
			t.Fatalf("%s: want %s, got exit code %d and\n%s", args, pattern, code, said)
		}
		return match
	}

	first := wantOutput(`\n(\S+) +PUBLISHED`, "list", "--given-up-by=billing", "--oldest-first")[1]
	advice := wantOutput(`PUBLISHED, but given up by consumer "billing"\n[^\n]*\n +\$ outbox-relay ([^\n]*--queue=invoices[^\n]*)`+
		`.*\nexchange +`+o.exchange+`\nrouting key +shop.order.placed\n +\(computed from the settings`+
		`.*billing: given up after 1 attempt\n +poison: no such currency\n`, "show", first)[1]
	isCorrected.Store(true)
	o.mustRun(append(strings.Fields(advice), "--yes")...)
	o.eventually("the first is handled", func() bool { return o.count("select count(*) from effects") == 1 })
	wantOutput("4 events will be sent again", "redeliver", "--given-up-by=billing", "--queue=invoices", "--reason=corrected", "--yes")
	o.eventually("all are handled", func() bool { return o.count("select count(*) from effects") == 5 })
	o.allPublished()

	if n := o.count("select count(*) from effects where position <> sequence"); n != 0 {
		t.Errorf("%d events were handled out of order", n)
	}
	wantOutput("no such events", "list", "--given-up-by=billing")
	wantOutput("the relay does nothing more.*billing: handled\n", "show", first)
}

// consumeWithInbox runs the inbox.Consumer billing on the queue invoices until the test ends. It returns when the queue is bound.
func (o *outbox) consumeWithInbox(routingKey string, handle func(context.Context, pgx.Tx, *inbox.Message) error) {
	o.tb.Helper()
	options := inbox.DefaultOptions()
	options.Name = "billing"
	options.Queue = "invoices"
	options.DeadLetterExchange = "amq.fanout"
	options.AMQPURLs = []string{o.amqpURL}
	options.Database = o.pool
	options.Handle = handle
	options.Logger = slog.New(slog.DiscardHandler)

	conn, err := amqp.Dial(o.amqpURL)
	must(o.tb, err)
	defer func() { _ = conn.Close() }()
	channel, err := conn.Channel()
	must(o.tb, err)
	for queue, exchange := range map[string]string{options.Queue: o.exchange, "dead letters": options.DeadLetterExchange} {
		_, err := channel.QueueDeclare(queue, true, false, false, false, nil)
		must(o.tb, err)
		must(o.tb, channel.QueueBind(queue, routingKey, exchange, false, nil))
	}

	consumer, err := inbox.New(options)
	must(o.tb, err)
	ended := make(chan error, 1)
	go func() { ended <- consumer.Run(o.tb.Context()) }()
	o.tb.Cleanup(func() { must(o.tb, <-ended) })
}
