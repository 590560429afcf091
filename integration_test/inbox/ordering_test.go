package inbox_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// newOrderedEnv returns an environment whose queue has a single active consumer, as the order needs it.
func newOrderedEnv(t *testing.T) *testEnv {
	t.Helper()
	env := newTestEnv(t)
	env.redeclare(amqp.Table{amqp.SingleActiveConsumerArg: true})
	return env
}

// publishOrdered publishes an event with an ordering key. Its body is its position among the events with this key, from 0.
func (env *testEnv) publishOrdered(key string, position int) {
	env.tb.Helper()
	env.publish(uuid.NewString(), fmt.Sprint(position), amqp.Table{"x-outbox-ordering-key": key})
}

// effectInOrder saves the effect of an event with an ordering key. It fails the test if the effects of the earlier events with this key are
// not committed, or if a later event has an effect.
func (env *testEnv) effectInOrder(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
	var earlier int
	if err := tx.QueryRow(ctx, "select count(*) from effects where body like $1 || ' %'", m.OrderingKey).Scan(&earlier); err != nil {
		return err
	}
	if string(m.Body) != fmt.Sprint(earlier) {
		env.tb.Errorf("event %s of key %s is handled after %d events with this key", m.Body, m.OrderingKey, earlier)
	}
	_, err := tx.Exec(ctx, "insert into effects values ($1, $2)", m.EventID, m.OrderingKey+" "+string(m.Body))
	return err
}

// Eight workers handle the events of a few ordering keys, while attempts fail at random, and the connection to RabbitMQ is lost several
// times.
func TestEventsWithTheSameOrderingKeyAreHandledInOrder(t *testing.T) {
	t.Parallel()
	env := newOrderedEnv(t)
	const keys, eventsPerKey = 5, 80
	for position := range eventsPerKey {
		for key := range keys {
			env.publishOrdered(fmt.Sprint("order/", key), position)
		}
	}
	o := env.options()
	o.Workers, o.Prefetch, o.MaxAttempts = 8, 40, 1000
	o.BackoffBase, o.BackoffMax = time.Millisecond, 10*time.Millisecond
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if err := env.effectInOrder(ctx, tx, m); err != nil {
			return err
		}
		if rand.N(10) == 0 {
			return errors.New("no such account")
		}
		return nil
	}
	observe, handled := o.Observe, atomic.Int64{}
	o.Observe = func(m *inbox.Message, outcome inbox.Outcome) {
		observe(m, outcome)
		if outcome == inbox.Handled && handled.Add(1)%100 == 50 {
			env.amqp.Cut()
			env.amqp.Resume(t)
		}
	}
	env.consume(o)
	env.await(keys*eventsPerKey, inbox.Handled)
	if n := env.count("select count(*) from effects"); n != keys*eventsPerKey {
		t.Errorf("%d effects of %d events", n, keys*eventsPerKey)
	}
}

// Later events with the ordering key of a failing event are handled after it was given up.
func TestOtherOrderingKeysGoOnWhileAnEventIsRetried(t *testing.T) {
	t.Parallel()
	env := newOrderedEnv(t)
	dead := env.acceptDead()
	var isPoison atomic.Bool
	o := env.options()
	o.Workers, o.Prefetch, o.MaxAttempts = 2, 20, 1_000_000
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		switch {
		case string(m.Body) != "fails":
			return env.effectInOrder(ctx, tx, m)
		case isPoison.Load():
			return inbox.ErrPoison
		}
		return errors.New("no such account")
	}
	env.publish(uuid.NewString(), "fails", amqp.Table{"x-outbox-ordering-key": "order/1"})
	const events = 5
	for _, key := range []string{"order/1", "order/2"} {
		for position := range events {
			env.publishOrdered(key, position)
		}
	}
	env.consume(o)
	env.await(events, inbox.Handled)
	env.await(3, inbox.Failed)
	if n := env.count("select count(*) from effects where body like 'order/1 %'"); n != 0 {
		t.Errorf("%d events were handled before an earlier one with the same ordering key", n)
	}
	isPoison.Store(true)
	stacktest.Await(t, dead, "the event that fails is given up")
	env.await(2*events, inbox.Handled)
}

// A quorum queue puts a message that comes back behind those that came back earlier. So the order would break if the consumer took only
// some of the redelivered messages after a crash, and then reconnected.
func TestOrderHoldsAfterACrash(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.redeclare(amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 1000, amqp.SingleActiveConsumerArg: true})
	const events = 10
	for position := range events {
		env.publishOrdered("order/1", position)
	}
	o := env.options()
	o.Prefetch = events
	o.Handle = func(context.Context, pgx.Tx, *inbox.Message) error { return inbox.ErrUnavailable }
	stop := env.consume(o)
	env.awaitLine(fullPrefetchLine)
	stop()
	env.exec("select outbox.begin_attempt('billing', gen_random_uuid(), gen_random_uuid())") // as a crash leaves it
	var hasFailed atomic.Bool
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if !hasFailed.Swap(true) {
			return errors.New("no such account")
		}
		return env.effectInOrder(ctx, tx, m)
	}
	env.consume(o)
	env.await(events, inbox.Handled)
}

// Each run of the consumer stops with a full prefetch. A quorum queue keeps the order only if the prefetch is never lowered.
func TestOrderHoldsThroughRestarts(t *testing.T) {
	t.Parallel()
	for queueType, prefetches := range map[string][]int{"quorum": {10, 10, 10, 20, 20}, "classic": {20, 5, 5, 10, 5}} {
		t.Run(queueType, func(t *testing.T) {
			t.Parallel()
			env := newTestEnv(t)
			env.redeclare(amqp.Table{"x-queue-type": queueType, amqp.SingleActiveConsumerArg: true})
			const events, eventsPerRun = 50, 3
			for position := range events {
				env.publishOrdered("order/1", position)
			}
			o := env.options()
			for run, prefetch := range prefetches {
				var log stacktest.Buffer
				o.Prefetch, o.Logger = prefetch, slog.New(slog.NewTextHandler(&log, nil))
				o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
					if env.seen()[inbox.Handled] >= (run+1)*eventsPerRun {
						return inbox.ErrUnavailable
					}
					return env.effectInOrder(ctx, tx, m)
				}
				stop := env.consume(o)
				stacktest.Eventually(t, "a full prefetch", func() bool { return strings.Contains(log.String(), fullPrefetchLine) })
				stop()
			}
			o.Handle = env.effectInOrder
			env.consume(o)
			env.await(events, inbox.Handled)
		})
	}
}
