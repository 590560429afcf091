package inbox_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

const fullPrefetchLine = "Options.Prefetch is used up"

// failingOptions returns options with a handler that fails as the event's body says, and a back-off that outlasts the test.
func (env *testEnv) failingOptions() inbox.Options {
	o := env.options()
	o.BackoffBase, o.BackoffMax = time.Hour, time.Hour
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		switch string(m.Body) {
		case "fails":
			return errors.New("no such account")
		case "panics":
			panic("a nil map")
		case "unavailable":
			return inbox.ErrUnavailable
		case "poison":
			return inbox.ErrPoison
		}
		return effect(ctx, tx, m)
	}
	return o
}

func TestGoodEventsPassFailingOnes(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.consume(env.failingOptions())
	for i, body := range []string{"fails", "panics", "unavailable", "poison"} { // poison stays, because there is no dead-letter exchange
		env.publishMany(10, body, nil)
		env.publishMany(100, "{}", nil)
		env.await(100*(i+1), inbox.Handled)
	}
	env.awaitLine("not accepted by the dead-letter exchange")
	env.wantOneLine("not accepted by the dead-letter exchange")
}

// A quorum queue delivers at most 2,000 messages to a consumer without a prefetch. That does not apply if Prefetch is higher.
//
//test:slow handles thousands of events
func TestThousandsOfFailingEvents(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.redeclare(amqp.Table{"x-queue-type": "quorum"})
	env.acceptDead()
	const failing = 2500
	env.publishMany(failing, "fails", nil)
	env.publishMany(100, "{}", nil)
	o := env.failingOptions()
	o.Prefetch, o.MaxAttempts = 3000, 2
	stop := env.consume(o)
	env.await(100, inbox.Handled)
	stop()
	env.skipBackoffs()
	env.consume(o)
	env.await(failing, inbox.DeadLettered)
	if n := env.amqp.Accepted(); n > 10 {
		t.Errorf("%d connections to RabbitMQ", n)
	}
}

// Failing events keep coming, many times as many as Prefetch in all. They leave nothing behind that would use it up.
func TestTrickleOfFailingEvents(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.acceptDead()
	o := env.failingOptions()
	o.Prefetch, o.MaxAttempts, o.BackoffBase = 8, 3, time.Millisecond
	env.consume(o)
	for n := 1; n <= 30; n++ {
		key := amqp.Table{"x-outbox-ordering-key": fmt.Sprint(n % 3)}
		env.publishMany(1, "fails", key)
		env.publishMany(2, "{}", key)
		env.await(2*n, inbox.Handled)
	}
	if env.seen()[inbox.DeadLettered] != 30 || env.count("select count(*) from outbox.inbox_failures where is_given_up") != 30 ||
		strings.Contains(env.logs.String(), fullPrefetchLine) {
		t.Error(env.seen())
	}
}

func TestSlowRetriesLeaveWorkersForNewEvents(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	release := make(chan struct{})
	defer close(release)
	var tried sync.Map
	var retries atomic.Int64
	o := env.options()
	o.Timeout, o.BackoffBase = time.Hour, time.Nanosecond
	o.Handle = func(_ context.Context, _ pgx.Tx, m *inbox.Message) error {
		if string(m.Body) != "fails" {
			return nil
		}
		if _, again := tried.LoadOrStore(m.EventID, true); again {
			retries.Add(1)
			<-release
		}
		return errors.New("the bank does not answer")
	}
	env.consume(o)
	env.publishMany(20, "fails", nil)
	stacktest.Eventually(t, "retries", func() bool { return retries.Load() >= 2 })
	env.publishMany(20, "{}", nil)
	env.await(20, inbox.Handled)
}

func TestOtherKeysPassAFailingKey(t *testing.T) {
	t.Parallel()
	env := newOrderedEnv(t)
	failing := amqp.Table{"x-outbox-source": "eu", "x-outbox-ordering-key": "order/1"}
	env.publishMany(1, "fails", failing)
	env.publishMany(1500, "waits", failing)
	env.publishMany(5, "{}", amqp.Table{"x-outbox-source": "eu", "x-outbox-ordering-key": "order/2"})
	env.publishMany(5, "{}", amqp.Table{"x-outbox-source": "us", "x-outbox-ordering-key": "order/1"})
	env.publishMany(5, "{}", amqp.Table{"x-outbox-ordering-key": "order/1"})
	stop := env.consume(env.failingOptions())
	env.await(15, inbox.Handled)
	stop()
	if n := env.count("select count(*) from effects where body = 'waits'"); n != 0 {
		t.Errorf("%d events have overtaken the failing one of their key", n)
	}
}

func TestFullPrefetchIsLogged(t *testing.T) {
	t.Parallel()
	env := newOrderedEnv(t)
	o := env.failingOptions()
	o.Prefetch = 10
	env.consume(o)
	key := amqp.Table{"x-outbox-ordering-key": "order/1"}
	env.publishMany(4, "fails", nil)
	env.publishMany(5, "fails", key)
	env.publishMany(20, "{}", nil)
	env.await(20, inbox.Handled)
	if strings.Contains(env.logs.String(), fullPrefetchLine) {
		t.Error("logged while a place was free")
	}
	env.publishMany(1, "{}", key)
	env.awaitLine(fullPrefetchLine)
}

// The consumer has one worker, so it has looked at the failing event when it has handled a later one.
func TestBackoffOutlastsConnectionsAndRestarts(t *testing.T) {
	t.Parallel()
	env := newOrderedEnv(t)
	key := amqp.Table{"x-outbox-ordering-key": "order/1"}
	env.publishMany(1, "fails", key)
	env.publishMany(1, "waits", key)
	o := env.failingOptions()
	o.Workers, o.MaxAttempts = 1, 2
	env.acceptDead()
	stop := env.consume(o)
	env.await(1, inbox.Failed)
	reconnect := func() { env.amqp.Cut(); env.amqp.Resume(t) }
	restart := func() { stop(); stop = env.consume(o) }
	for i, interrupt := range []func(){reconnect, restart, reconnect} {
		interrupt()
		env.publishMany(1, "{}", nil)
		env.await(i+1, inbox.Handled)
	}
	if n := env.count("select count(*) from effects where body = 'waits'"); n != 0 || env.seen()[inbox.Failed] != 1 {
		t.Fatalf("the back-off has ended early: %v", env.seen())
	}
	stop()
	o.BackoffBase, o.BackoffMax = time.Second, time.Second
	env.exec("update outbox.inbox_failures set failed_at = now() + interval '1 day'") // as after the clock was set back
	env.consume(o)
	env.await(1, inbox.DeadLettered)
	env.await(4, inbox.Handled)
}

func TestBackoffDoesNotOverflow(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	o := env.failingOptions()
	o.BackoffBase, o.MaxAttempts = 30*time.Second, 1000
	for attempts := 20; attempts < 70; attempts++ {
		id := uuid.NewString()
		env.exec("insert into outbox.inbox_failures values ('billing', $1, $2, now(), '')", id, attempts)
		env.publish(id, "fails", nil)
	}
	env.publishMany(20, "{}", nil)
	stop := env.consume(o)
	env.await(20, inbox.Handled)
	env.await(50, inbox.Failed)
	stop()
	if n := env.seen()[inbox.Failed]; n != 50 {
		t.Errorf("%d attempts for 50 events", n)
	}
}

func TestLatestOnlyKeepsSourcesApart(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	o := env.options()
	o.LatestOnly, o.Workers = true, 1
	for _, event := range []string{"eu 9", "us 5", " 1", "us 6", "eu 7"} {
		source, sequence, _ := strings.Cut(event, " ")
		headers := amqp.Table{"x-outbox-aggregate-type": "order", "x-outbox-aggregate-id": "42", "x-outbox-sequence": sequence}
		if source != "" {
			headers["x-outbox-source"] = source
		} else { // from another publisher than the relay
			headers["x-outbox-sequence"] = int32(1)
		}
		env.publish(uuid.NewString(), event, headers)
	}
	env.consume(o)
	env.await(1, inbox.Outdated)
	if n := env.count("select count(*) from effects where body <> 'eu 7'"); n != 4 {
		t.Error(env.seen())
	}
}

// RabbitMQ takes all messages back again and again, because one waits for longer than consumer_timeout. The failing event is given up
// nevertheless, and the later ones keep their order.
//
//test:slow starts a RabbitMQ of its own
func TestConsumerTimeout(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	servers := stacktest.StartServers(t, stack.Options{NoPostgres: true})
	_, err := servers.Rabbitmqctl(t.Context(), "eval",
		"application:set_env(rabbit, consumer_timeout, 2000), application:set_env(rabbit, channel_tick_interval, 200).")
	if err != nil {
		t.Fatal(err)
	}
	env.useBroker(servers.AMQPURL)
	env.redeclare(amqp.Table{"x-queue-type": "quorum", amqp.SingleActiveConsumerArg: true})
	env.acceptDead()
	env.publishMany(1, "fails", amqp.Table{"x-outbox-ordering-key": "order/1"})
	const events = 100
	for position := range events {
		env.publishOrdered("order/1", position)
	}
	o := env.failingOptions()
	o.AMQPURLs, o.MaxAttempts = []string{servers.AMQPURL}, 3
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if string(m.Body) == "fails" {
			return errors.New("no such account")
		}
		return env.effectInOrder(ctx, tx, m)
	}
	env.consume(o)
	stacktest.Eventually(t, "the later events", func() bool {
		env.skipBackoffs()
		return env.seen()[inbox.Handled] == events
	})
	env.awaitLine("no connection to RabbitMQ")
}

func TestManyDeliveriesAreLogged(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.redeclare(amqp.Table{"x-queue-type": "quorum"})
	env.publishMany(1, "fails", nil)
	o := env.failingOptions()
	o.MaxAttempts = 100
	for n := 1; n <= 11; n++ {
		stop := env.consume(o)
		env.await(n, inbox.Failed)
		stop()
		env.skipBackoffs()
	}
	env.wantOneLine("delivery limit")
	if strings.Contains(env.logs.String(), "died") {
		t.Error("a restart was taken for a crash")
	}
}
