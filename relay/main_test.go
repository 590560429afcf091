package relay_test

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/relay"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestMain(m *testing.M) { stacktest.VerifyTestMain(m) }

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// shop is a database with an outbox, and a temporary queue.
type shop struct {
	pool     *pgxpool.Pool
	broker   *amqp.Connection
	amqpURL  string
	queue    string // bound to amq.topic, with its name as the routing key
	messages <-chan amqp.Delivery
}

func connectShop(databaseURL, amqpURL string) *shop {
	s := &shop{pool: must(pgxpool.New(context.Background(), databaseURL)), broker: must(amqp.Dial(amqpURL)), amqpURL: amqpURL}
	s.migrate("outbox")
	ch := must(s.broker.Channel())
	s.queue = must(ch.QueueDeclare("", false, true, true, false, nil)).Name
	check(ch.QueueBind(s.queue, s.queue, "amq.topic", false, nil))
	s.messages = must(ch.Consume(s.queue, "", true, false, false, false, nil))
	return s
}

func newShop(t *testing.T) *shop {
	s := connectShop(stacktest.NewDatabase(t), stacktest.SharedAMQP(t))
	t.Cleanup(s.close)
	return s
}

// openShop returns a database with an event in its outbox. ctx ends when a consumer has printed the event.
func openShop() (ctx context.Context, pool *pgxpool.Pool, closeShop func()) {
	databaseURL, drop := stacktest.ExampleDatabase()
	s := connectShop(databaseURL, os.Getenv("AMQP_URL"))
	s.enqueue("outbox")
	ctx, cancel := context.WithTimeout(context.Background(), stacktest.Timeout)
	var consumer sync.WaitGroup
	consumer.Go(func() {
		defer cancel()
		m := <-s.messages
		fmt.Println(m.Type, string(m.Body))
	})
	return ctx, s.pool, func() {
		s.close()
		consumer.Wait()
		drop()
	}
}

func (s *shop) close() {
	s.pool.Close()
	_ = s.broker.Close()
}

func (s *shop) migrate(schema string) {
	ctx := context.Background()
	check(s.pool.AcquireFunc(ctx, func(c *pgxpool.Conn) error { return sql.Migrate(ctx, c.Conn(), schema, nil) }))
}

func (s *shop) enqueue(schema string) {
	must(s.pool.Exec(context.Background(), "insert into "+schema+`.events (aggregate_type, aggregate_id, event_type, payload, routing_key)
		values ('order', '1', 'order.created', '{"total": 42}', $1)`, s.queue))
}

func (s *shop) config() relay.Config {
	c := relay.NewConfig(s.pool.Config(), s.amqpURL)
	c.Exchange = "amq.topic"
	return c
}

// newRelay returns a relay that logs to the test's output, unless options has a logger.
func newRelay(t *testing.T, options relay.Options, configs ...relay.Config) *relay.Relay {
	options.Logger = cmp.Or(options.Logger, slog.New(slog.NewTextHandler(t.Output(), nil)))
	return must(relay.New(options, configs...))
}

// start runs a relay until stop is called or the test ends. It returns when all connections of the relay work.
func start(t *testing.T, r *relay.Relay) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := r.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	stacktest.Eventually(t, "the relay is ready", func() bool { h := r.Health(); return h.Ready && (h.Listener == "ok" || h.Listener == "off") })
	return stop
}
