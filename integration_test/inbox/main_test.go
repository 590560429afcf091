package inbox_test

import (
	"context"
	"log/slog"
	"maps"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == consumerCommand {
		runKillableConsumer(os.Args[2], os.Args[3], os.Args[4])
	}
	stacktest.VerifyTestMain(m)
}

// testEnv is the environment of a test: a database with an inbox and a table of effects, a queue, and a dead-letter exchange. Consumers
// connect to both servers through proxies, and the test connects directly.
type testEnv struct {
	tb              testing.TB
	pool            *pgxpool.Pool
	channel         *amqp.Channel
	database, amqp  *stacktest.Proxy
	queue, exchange string // exchange is the dead-letter exchange
	logs            stacktest.Buffer
	startedAt       time.Time

	mu       sync.Mutex
	outcomes map[inbox.Outcome]int
}

func newTestEnv(t *testing.T) *testEnv {
	t.Helper()
	name := "inbox-" + uuid.NewString()[:8]
	env := &testEnv{tb: t, queue: name, exchange: name + "-dead", startedAt: time.Now(), outcomes: map[inbox.Outcome]int{}}
	databaseURL, amqpURL := stacktest.NewDatabase(t), stacktest.SharedAMQP(t)
	env.pool = newPool(t, databaseURL)
	conn, err := env.pool.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Release()
	if err := sql.Migrate(t.Context(), conn.Conn(), "outbox", nil); err != nil {
		t.Fatal(err)
	}
	env.exec("create table effects (event_id uuid, body text)")
	env.useBroker(amqpURL)
	env.database, env.amqp = stacktest.NewProxy(t, databaseURL), stacktest.NewProxy(t, amqpURL)
	return env
}

// useBroker connects env.channel to a RabbitMQ, and declares the queue there.
func (env *testEnv) useBroker(url string) {
	env.tb.Helper()
	conn, err := amqp.Dial(url)
	if err != nil {
		env.tb.Fatal(err)
	}
	channel, err := conn.Channel()
	if err != nil {
		env.tb.Fatal(err)
	}
	env.tb.Cleanup(func() {
		_, _ = channel.QueueDelete(env.queue, false, false, false)
		_ = channel.ExchangeDelete(env.exchange, false, false)
		_ = conn.Close()
	})
	env.channel = channel
	env.redeclare(nil)
}

func newPool(t *testing.T, url string) *pgxpool.Pool {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return pool
}

// redeclare replaces the queue by an empty one with the given arguments.
func (env *testEnv) redeclare(arguments amqp.Table) {
	env.tb.Helper()
	_, err := env.channel.QueueDelete(env.queue, false, false, false)
	if err == nil {
		_, err = env.channel.QueueDeclare(env.queue, true, false, false, false, arguments)
	}
	if err != nil {
		env.tb.Fatal(err)
	}
}

// awaitLine waits until the log contains text.
func (env *testEnv) awaitLine(text string) {
	env.tb.Helper()
	stacktest.Eventually(env.tb, text, func() bool { return strings.Contains(env.logs.String(), text) })
}

// acceptDead declares the dead-letter exchange with a queue, and returns the deliveries of the queue.
func (env *testEnv) acceptDead() <-chan amqp.Delivery {
	env.tb.Helper()
	if err := env.channel.ExchangeDeclare(env.exchange, "fanout", false, false, false, false, nil); err != nil {
		env.tb.Fatal(err)
	}
	q, err := env.channel.QueueDeclare("", false, true, true, false, nil)
	if err == nil {
		err = env.channel.QueueBind(q.Name, "", env.exchange, false, nil)
	}
	if err != nil {
		env.tb.Fatal(err)
	}
	dead, err := env.channel.Consume(q.Name, "", true, true, false, false, nil)
	if err != nil {
		env.tb.Fatal(err)
	}
	return dead
}

// options returns the options of a consumer that connects through the proxies and saves an effect for each event.
func (env *testEnv) options() inbox.Options {
	o := inbox.DefaultOptions()
	o.Name, o.Queue, o.DeadLetterExchange = "billing", env.queue, env.exchange
	o.AMQPURLs = []string{env.amqp.URL}
	o.BackoffBase, o.BackoffMax = 10*time.Millisecond, 100*time.Millisecond
	o.Handle = effect
	o.Observe = func(_ *inbox.Message, outcome inbox.Outcome) {
		env.mu.Lock()
		defer env.mu.Unlock()
		env.outcomes[outcome]++
	}
	o.Logger = slog.New(slog.NewTextHandler(&env.logs, nil))
	return o
}

func effect(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
	_, err := tx.Exec(ctx, "insert into effects values ($1, $2)", m.EventID, string(m.Body))
	return err
}

// consume runs a consumer until the test ends or stop is called.
func (env *testEnv) consume(o inbox.Options) (stop func()) {
	env.tb.Helper()
	cancel, wait := env.start(o)
	return func() {
		cancel()
		wait()
	}
}

// start runs a consumer until the test ends or cancel is called. wait waits until it has ended.
func (env *testEnv) start(o inbox.Options) (cancel, wait func()) {
	env.tb.Helper()
	pool, err := pgxpool.New(context.Background(), env.database.URL)
	if err != nil {
		env.tb.Fatal(err)
	}
	o.Database = pool
	c, err := inbox.New(o)
	if err != nil {
		env.tb.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := c.Run(ctx); err != nil {
			env.tb.Error(err)
		}
	}()
	wait = sync.OnceFunc(func() {
		<-ended
		pool.Close()
	})
	env.tb.Cleanup(func() {
		cancel()
		wait()
		if env.tb.Failed() {
			env.tb.Log(env.logs.String())
		}
	})
	return cancel, wait
}

// publish sends an event's message to the queue.
func (env *testEnv) publish(id string, body string, headers amqp.Table) {
	env.tb.Helper()
	err := env.channel.PublishWithContext(env.tb.Context(), "", env.queue, true, false, amqp.Publishing{
		MessageId: id, Body: []byte(body), Headers: headers, Type: "order.placed", DeliveryMode: amqp.Persistent,
	})
	if err != nil {
		env.tb.Fatal(err)
	}
}

// publishMany sends n events with new ids.
func (env *testEnv) publishMany(n int, body string, headers amqp.Table) {
	env.tb.Helper()
	for range n {
		env.publish(uuid.NewString(), body, headers)
	}
}

// seen returns how often each outcome has occurred until now.
func (env *testEnv) seen() map[inbox.Outcome]int {
	env.mu.Lock()
	defer env.mu.Unlock()
	return maps.Clone(env.outcomes)
}

// await waits until an outcome has occurred at least n times.
func (env *testEnv) await(n int, of inbox.Outcome) {
	env.tb.Helper()
	stacktest.Eventually(env.tb, of.String(), func() bool { return env.seen()[of] >= n })
}

// wantOneLine fails the test unless one line of the log contains text. If the test has taken longer than a minute, there may be more lines,
// because the consumer repeats them once a minute.
func (env *testEnv) wantOneLine(text string) {
	env.tb.Helper()
	minutes := int(time.Since(env.startedAt) / time.Minute)
	if n := strings.Count(env.logs.String(), text); n < 1 || n > 1+minutes {
		env.tb.Errorf("%d lines with %q in %d minutes", n, text, minutes)
	}
}

// skipBackoffs lets the next session of a consumer retry the failed events at once.
func (env *testEnv) skipBackoffs() {
	env.tb.Helper()
	env.exec("update outbox.inbox_failures set failed_at = now() - interval '1 day'")
}

func (env *testEnv) exec(statement string, args ...any) {
	env.tb.Helper()
	if _, err := env.pool.Exec(env.tb.Context(), statement, args...); err != nil {
		env.tb.Fatalf("%s: %v", statement, err)
	}
}

func (env *testEnv) count(query string, args ...any) (n int) {
	env.tb.Helper()
	if err := env.pool.QueryRow(env.tb.Context(), query, args...).Scan(&n); err != nil {
		env.tb.Fatalf("%s: %v", query, err)
	}
	return n
}
