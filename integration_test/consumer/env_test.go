package consumer_test

import (
	"context"
	_ "embed"
	"errors"
	"log/slog"
	"net/url"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/relay"
	"github.com/outbox-relay/outbox-relay/sql"
)

//go:embed tables.sql
var tables string

// progressTimeout is how long a check waits while no invoice is written. It is shorter than stacktest.Timeout, because somebody who is
// writing a consumer waits for the result.
const progressTimeout = time.Minute

// env is the environment of a consumer: a database, a vhost, and a relay between them. The consumer connects through proxies. The relay
// and the test connect directly. Only one goroutine at a time may use it.
type env struct {
	t   *testing.T      // the check that is running
	ctx context.Context // done after the last check, or after Ctrl-C

	db                         *pgx.Conn // a superuser's connection; holdHandler takes its advisory lock here
	broker                     *amqp.Connection
	channel                    *amqp.Channel
	databaseProxy, brokerProxy *stacktest.Proxy

	dir, command string
	consumer     *process         // the latest run of the command
	output       stacktest.Buffer // of all runs

	deadLetterQueue <-chan amqp.Delivery
	deadLetters     map[string]string // the bodies of the messages that were read from deadLetterQueue, by message id

	needsReset bool // whether the previous check has failed
}

// newEnv starts the relay, and then the command in dir.
func newEnv(t *testing.T, dir, command string) *env {
	// The consumer has its own process group, which Ctrl-C does not reach. So the signal has to end it through ctx.
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	t.Cleanup(stop)
	e := &env{t: t, ctx: ctx, dir: dir, command: command, deadLetters: map[string]string{}}

	databaseURL := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true}).DatabaseURL // its own server, because the test creates roles
	e.db = stacktest.Connect(t, databaseURL)
	must(t, sql.Migrate(ctx, e.db, "outbox", nil))
	e.exec(sql.GrantStatements("outbox"))
	e.exec(tables)
	login, err := url.Parse(databaseURL)
	must(t, err)
	login.User = url.UserPassword("billing", "billing-secret")
	e.databaseProxy = stacktest.NewProxy(t, login.String())

	amqpURL := stacktest.NewVhost(t)
	e.broker, err = amqp.Dial(amqpURL)
	must(t, err)
	t.Cleanup(func() { _ = e.broker.Close() })
	e.channel, err = e.broker.Channel()
	must(t, err)
	must(t, e.channel.ExchangeDeclare("outbox", "topic", true, false, false, false, nil)) // the relay may do that too late
	e.brokerProxy = stacktest.NewProxy(t, amqpURL)

	startRelay(t, databaseURL, amqpURL)
	e.startConsumer()
	t.Cleanup(func() { e.consumer.kill() })
	return e
}

// startRelay runs a relay in this process until the test ends.
func startRelay(t *testing.T, databaseURL, amqpURL string) {
	database, err := pgxpool.ParseConfig(databaseURL)
	must(t, err)
	r, err := relay.New(relay.Options{Logger: slog.New(slog.DiscardHandler)}, relay.NewConfig(database, amqpURL))
	must(t, err)
	var running sync.WaitGroup
	running.Go(func() {
		if err := r.Run(t.Context()); err != nil {
			t.Errorf("the relay: %v", err)
		}
	})
	t.Cleanup(running.Wait)
}

// check runs a check as a subtest, and reports whether it has passed. Each check also fails if the invoices are wrong at its end.
func (e *env) check(name string, check func(*env)) bool {
	parent := e.t
	if e.ctx.Err() != nil {
		parent.Fatal("interrupted")
	}
	outputStart := len(e.output.String())
	if e.needsReset {
		e.reset()
	}
	passed := parent.Run(name, func(t *testing.T) {
		e.t = t
		defer func() {
			e.checkInvoices()
			if t.Failed() {
				e.logOutput(outputStart)
			}
		}()
		check(e)
	})
	e.t = parent
	e.needsReset = !passed
	return passed
}

// reset removes what a failed check has left, and restarts the consumer, so that the next check does not fail for the same reason.
func (e *env) reset() {
	e.consumer.kill()
	e.releaseHandler()
	e.databaseProxy.Resume(e.t)
	e.brokerProxy.Resume(e.t)
	e.awaitPublished()
	e.awaitNoConsumer()
	_, err := e.channel.QueuePurge("billing", false)
	must(e.t, err)
	e.exec("delete from test.orders")
	e.startConsumer()
}

// kind says what happens to the handler of an order. The trigger in tables.sql does it.
type kind string

const (
	good    kind = "good"    // nothing
	other   kind = "other"   // nothing, but the order has one of three other ordering keys; all other kinds share one key
	held    kind = "held"    // the handler waits until releaseHandler is called
	flaky   kind = "flaky"   // the first three attempts fail
	poison  kind = "poison"  // each attempt fails
	garbled kind = "garbled" // the body is no JSON, and has a zero byte, which PostgreSQL refuses in an error text
)

// manyAround returns 240 orders: 210 with one ordering key, mixed with 30 that have other keys. The fifth order has the kind special.
func manyAround(special kind) []kind {
	orders := slices.Repeat([]kind{good, good, good, good, good, good, good, other}, 30)
	orders[4] = special
	return orders
}

// send commits an event for each order, and waits until all are in the consumer's queue.
func (e *env) send(orders ...kind) {
	e.t.Helper()
	e.exec(`with placed as (
			insert into test.orders (kind, ordering_key)
			select kind, case kind when 'other' then 'customer-' || 2 + n % 3 else 'customer-1' end
			from unnest($1::text[]) with ordinality as o (kind, n) order by n
			returning *)
		insert into outbox.events (id, aggregate_type, aggregate_id, event_type, ordering_key, payload_bytes, content_type)
		select event_id, 'order', number, 'order.placed', ordering_key, body, 'application/json' from placed order by number`, orders)
	e.awaitPublished()
}

func (e *env) awaitPublished() {
	e.t.Helper()
	stacktest.Eventually(e.t, "the relay publishes all events", func() bool {
		if e.count("select count(*) from outbox.events where last_error ilike '%NO_ROUTE%' and status <> 'PUBLISHED'") > 0 {
			e.t.Fatal("No queue is bound to the exchange outbox with the routing key order.placed.")
		}
		return e.count("select count(*) from outbox.events where status <> 'PUBLISHED'") == 0
	})
}

// holdHandler sends the orders, and waits until the consumer is in the handler of the held one.
func (e *env) holdHandler(orders ...kind) {
	e.t.Helper()
	e.exec("select pg_advisory_lock(1)")
	e.send(orders...)
	e.await("the consumer to call its handler", func() bool {
		return e.count("select count(*) from pg_locks where locktype = 'advisory' and objid = 1 and not granted") > 0
	})
}

func (e *env) releaseHandler() { e.exec("select pg_advisory_unlock_all()") }

// await waits until condition returns true. what completes the sentence "The test waited for". The check fails at once if the consumer
// ends or gives up a good event, and otherwise after progressTimeout without a new invoice.
func (e *env) await(what string, condition func() bool) {
	e.t.Helper()
	invoices := 0
	progressAt := time.Now()
	for {
		e.readDeadLetters()
		if e.consumer.hasEnded() {
			e.t.Fatalf("The consumer ended by itself (%s), while the test waited for %s.", e.consumer.cmd.ProcessState, what)
		}
		if condition() {
			return
		}
		if n := e.count("select count(distinct order_id) from invoices"); n > invoices {
			invoices = n
			progressAt = time.Now()
		}
		if time.Since(progressAt) > progressTimeout {
			e.t.Fatalf("The test waited in vain for %s. Nothing has happened for %s.", what, progressTimeout)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (e *env) awaitInvoices() {
	e.t.Helper()
	e.await("an invoice for each good order", func() bool {
		return e.count("select count(*) from test.orders where is_good and not exists (select from invoices where order_id = number::text)") == 0
	})
}

// checkInvoices fails the check if an order has several invoices or a wrong one, or if the invoices of a key are out of order.
func (e *env) checkInvoices() {
	e.t.Helper()
	// Each query returns a sentence about its first finding, or no row.
	for _, query := range []string{
		`select format('Orders have more than one invoice, %s in all. For example, order %s has %s.', count(*) over (), number, count(*))
		from test.effects group by number having count(*) > 1 order by number limit 1`,

		`select format('Events were handled out of order, %s in all. For example, order %s came after order %s, and both have the ordering key %s.',
			count(*) over (), number, previous, ordering_key)
		from (select *, lag(number) over (partition by ordering_key order by position) as previous
			from (select number, ordering_key, min(position) as position from test.effects group by 1, 2) as first_effects) as pairs
		where previous > number order by position limit 1`,

		`select format('The invoice of order %s has the total %L, but its event has %s.', number, total, number)
		from test.effects where total is distinct from number limit 1`,
	} {
		var finding string
		err := e.db.QueryRow(e.t.Context(), query).Scan(&finding)
		if !errors.Is(err, pgx.ErrNoRows) {
			must(e.t, err)
			e.t.Error(finding)
		}
	}
}

func (e *env) subscribeToDeadLetters() {
	e.t.Helper()
	must(e.t, e.channel.Qos(100, 0, false))
	var err error
	if e.deadLetterQueue, err = e.channel.Consume("billing.dead", "", true, false, false, false, nil); err != nil {
		e.t.Fatalf("The consumer has to declare the queue billing.dead before it consumes: %v", err)
	}
}

// readDeadLetters adds the messages that have arrived to deadLetters, and ends the check if a good event is among them.
func (e *env) readDeadLetters() {
	e.t.Helper()
	for {
		select {
		case m, ok := <-e.deadLetterQueue:
			if !ok {
				e.t.Fatal("The test can no longer read the queue billing.dead.")
			}
			e.deadLetters[m.MessageId] = string(m.Body)
			if e.count("select count(*) from test.orders where is_good and event_id::text = $1", m.MessageId) > 0 {
				e.t.Fatalf("The consumer has given up a good event: %s is in the queue billing.dead.", m.Body)
			}
		default:
			return
		}
	}
}

// countConsumers returns the number of consumers of the queue billing, or 0 if there is no such queue.
func (e *env) countConsumers() int {
	e.t.Helper()
	channel, err := e.broker.Channel() // a new one, because RabbitMQ closes it if the queue is missing
	must(e.t, err)
	defer func() { _ = channel.Close() }()
	queue, _ := channel.QueueDeclarePassive("billing", true, false, false, false, nil)
	return queue.Consumers
}

func (e *env) awaitNoConsumer() {
	e.t.Helper()
	stacktest.Eventually(e.t, "RabbitMQ notices the end of the consumer", func() bool { return e.countConsumers() == 0 })
}

func (e *env) exec(statement string, args ...any) {
	e.t.Helper()
	stacktest.Exec(e.t, e.db, statement, args...)
}

// count runs a query that returns one number.
func (e *env) count(query string, args ...any) (n int) {
	e.t.Helper()
	if err := e.db.QueryRow(e.t.Context(), query, args...).Scan(&n); err != nil {
		e.t.Fatalf("%s: %v", query, err)
	}
	return n
}
