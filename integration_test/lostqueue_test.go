package integration_test

import (
	"context"
	"log/slog"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/inbox"
)

// The test follows docs/operations.md, "A queue has lost messages", while new events of the same ordering keys keep coming.
func TestRunBookBringsALostQueueBack(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.exec("create table effects (position serial, ordering_key text, number int)")
	runBook := newPage(t, "../docs/operations.md", o.databaseURL, o.amqpURL)
	channel := o.openChannel()
	declare := func(queue string) {
		_, err := channel.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": "quorum", "x-single-active-consumer": true})
		must(t, err)
	}
	createBilling := func() {
		declare("billing")
		must(t, channel.QueueBind("billing", "order.#", o.exchange, false, nil))
	}
	// The events are a backlog that is older than the time in the run book, and their ids are in no order.
	inserted := 0
	insert := func(events int) {
		o.exec(`insert into outbox.events (id, created_at, aggregate_type, aggregate_id, event_type, ordering_key, payload)
			select gen_random_uuid(), now() - interval '1 day', 'order', n % 10, 'order.placed', n % 10, to_json(n)
			from generate_series($1::int, $2::int) n`, inserted+1, inserted+events)
		inserted += events
	}
	consumeUntil := func(queue string, lastNumber int) {
		options := inbox.DefaultOptions()
		options.Name = "billing"
		options.Queue = queue
		options.DeadLetterExchange = "amq.fanout"
		options.AMQPURLs = []string{o.amqpURL}
		options.Database = o.pool
		options.Workers = 2
		options.Logger = slog.New(slog.DiscardHandler)
		options.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
			_, err := tx.Exec(ctx, "insert into effects (ordering_key, number) values ($1, $2::text::int)", m.OrderingKey, string(m.Body))
			return err
		}
		consumer, err := inbox.New(options)
		must(t, err)
		ctx, stop := context.WithCancel(t.Context())
		var running errgroup.Group
		running.Go(func() error { return consumer.Run(ctx) })
		defer func() {
			stop()
			must(t, running.Wait())
		}()
		o.eventually("the effects from "+queue, func() bool {
			return o.count("select count(*) from effects where number <= "+strconv.Itoa(lastNumber)) >= lastNumber
		})
	}

	createBilling()
	relay := o.relay("--backoff-base=50ms", "--backoff-max=200ms", "--max-attempts=100000").ready()
	insert(20)
	consumeUntil("billing", inserted)
	insert(100) // so many that new events go ahead of their redelivery
	o.allPublished()
	_, err := channel.QueueDelete("billing", false, false, false)
	must(t, err)
	lostUpTo := inserted
	insert(20) // these find no queue

	createBilling()
	declare("billing.lost")
	command := runBook.command("redeliver-lost", runBook.blocks["redeliver-lost"])
	command.Env = append(command.Env, "DATABASE_URL="+o.databaseURL)
	if said, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, said)
	}
	insert(20)
	o.eventually("the redelivery is complete", func() bool { return o.count(runBook.blocks["count-lost"]) == 0 })
	consumeUntil("billing.lost", lostUpTo)
	consumeUntil("billing", inserted)

	if n := o.count("select count(*) from effects"); n != inserted {
		t.Errorf("%d effects of %d events", n, inserted)
	}
	const outOfOrder = `select count(*) from (select number, lag(number) over (partition by ordering_key order by position) as previous from effects) e
		where number <> previous + 10`
	if n := o.count(outOfOrder); n > 0 {
		t.Errorf("%d effects are out of order", n)
	}
	relay.stop()
}
