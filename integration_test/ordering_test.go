package integration_test

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// The ordering keys are distributed over the queues that docs/consumers.md declares. Each queue has two consumers. The active
// ones stop while they handle events, and the others take over. The effects of each key must be in the order of the events.
//
//test:slow needs Python
func TestSeveralQueuesKeepTheOrder(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.exchange = "outbox"
	o.relay().ready()
	page := newPage(t, "../docs/consumers.md", o.databaseURL, o.amqpURL)
	declare := page.command("queues", page.blocks["queues"])
	declare.Env = append(declare.Env, "AMQP_URL="+o.amqpURL)
	if said, err := declare.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, said)
	}

	o.exec("create table effects (ordering_key text, position integer, queue text, consumer text)")
	stopFirst := o.consumeInOrder("first")
	o.consumeInOrder("second")
	const keys, eventsPerKey, withoutKey = 20, 30, 10
	insert := func(from, to int) {
		o.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key)
			select 'order', key, 'order.changed', to_json(position), 'order/' || key
			from generate_series($1::integer, $2) position, generate_series(1, $3) key order by position`, from, to, keys)
	}
	effects := func() int { return o.count("select count(*) from effects") }
	insert(0, eventsPerKey/2-1)
	o.eventually("some effects", func() bool { return effects() > keys })
	stopFirst()
	insert(eventsPerKey/2, eventsPerKey-1)
	o.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload)
		select 'order', 0, 'order.changed', '0' from generate_series(1, $1)`, withoutKey)
	o.eventually("all effects", func() bool { return effects() >= keys*eventsPerKey+withoutKey })

	if n := effects(); n != keys*eventsPerKey+withoutKey {
		t.Errorf("%d effects of %d events", n, keys*eventsPerKey+withoutKey)
	}
	if n := o.count("select count(distinct queue) from effects"); n < 3 {
		t.Errorf("%d of 4 queues got events", n)
	}
	if n := o.count("select count(distinct consumer) from effects"); n != 2 {
		t.Errorf("%d of 2 groups of consumers handled events", n)
	}
}

// consumeInOrder starts one consumer for each of the queues billing.1 to billing.4, and waits until all have subscribed, because the first
// subscriber of a queue becomes its active consumer. The consumers save an effect for each event, with the given name, and fail the test if the
// effect of an earlier event with the same ordering key is missing.
func (o *outbox) consumeInOrder(name string) (stop func()) {
	o.tb.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	var consumers sync.WaitGroup
	var log stacktest.Buffer
	for n := range 4 {
		options := inbox.DefaultOptions()
		options.Name, options.DeadLetterExchange = "billing", "billing.dead"
		options.Queue = fmt.Sprint("billing.", n+1)
		options.AMQPURLs, options.Database = []string{o.amqpURL}, o.pool
		options.Prefetch = 50
		options.Logger = slog.New(slog.NewTextHandler(&log, nil))
		options.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
			var earlier int
			err := tx.QueryRow(ctx, "select count(*) from effects where ordering_key = $1", m.OrderingKey).Scan(&earlier)
			if err != nil {
				return err
			}
			if m.OrderingKey != "" && string(m.Body) != strconv.Itoa(earlier) {
				o.tb.Errorf("event %s of key %s is handled after %d events with this key", m.Body, m.OrderingKey, earlier)
			}
			_, err = tx.Exec(ctx, "insert into effects values ($1, $2::text::integer, $3, $4)", m.OrderingKey, string(m.Body), options.Queue, name)
			return err
		}
		consumer, err := inbox.New(options)
		if err != nil {
			o.tb.Fatal(err)
		}
		consumers.Go(func() { _ = consumer.Run(ctx) })
	}
	stop = func() {
		cancel()
		consumers.Wait()
	}
	o.tb.Cleanup(stop)
	o.eventually("the "+name+" consumers have subscribed", func() bool { return strings.Count(log.String(), "msg=consuming") >= 4 })
	return stop
}
