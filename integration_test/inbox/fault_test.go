package inbox_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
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

// Each attempt to handle this event makes the database unavailable for a moment. That looks like an outage, but the event has to be given
// up.
func TestEventThatEndsTheDatabaseIsGivenUp(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	dead := env.acceptDead()
	killer := uuid.NewString()
	o := env.options()
	o.MaxAttempts = 2
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if m.MessageId == killer {
			env.database.Cut()
			time.AfterFunc(200*time.Millisecond, func() { env.database.Resume(t) })
		}
		return effect(ctx, tx, m)
	}
	env.consume(o)
	env.publish(killer, "{}", nil)
	if letter := stacktest.Await(t, dead, "the dead letter"); letter.MessageId != killer {
		t.Errorf("%+v", letter)
	}
	env.publish(uuid.NewString(), "{}", nil)
	env.await(1, inbox.Handled)
}

// The machine of a consumer disappears while it handles an event, so that PostgreSQL still waits for it. Its transaction ends nevertheless, and
// another consumer can handle the event.
//
//test:slow waits for the timeout of a transaction
func TestTransactionOfALostMachineEnds(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	o := env.options()
	o.MaxAttempts, o.Timeout = 1, 3*time.Second
	var tries atomic.Int64
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if tries.Add(1) == 1 {
			env.database.StallOpen()
		}
		return effect(ctx, tx, m)
	}
	env.consume(o)
	env.publish(uuid.NewString(), "{}", nil)
	env.await(1, inbox.Handled)
	if n := env.count("select count(*) from effects"); n != 1 || env.seen()[inbox.Failed] != 0 {
		t.Errorf("%d effects, %v", n, env.seen())
	}
}

// RabbitMQ has a memory alarm, and does not read a large dead letter. The consumer can stop nevertheless. After 15 seconds the AMQP client
// itself tries to close the connection, and then waits for the blocked write. Options.Timeout is longer, so that the test includes this case.
//
//test:slow starts a RabbitMQ of its own
func TestStopWhileADeadLetterIsBlocked(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	servers := stacktest.StartServers(t, stack.Options{NoPostgres: true})
	env.useBroker(servers.AMQPURL)
	dead := env.acceptDead()
	env.publish(uuid.NewString(), strings.Repeat("x", 12<<20), nil)
	if err := servers.SetMemoryAlarm(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	o := env.options()
	o.AMQPURLs, o.Timeout = []string{servers.AMQPURL}, 20*time.Second
	o.Handle = func(context.Context, pgx.Tx, *inbox.Message) error { return inbox.ErrPoison }
	stop := env.consume(o)
	env.awaitLine("not accepted by the dead-letter exchange")
	stop()
	if err := servers.SetMemoryAlarm(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	env.consume(o)
	stacktest.Await(t, dead, "the dead letter")
}

// A query for this event never ends in time. At first that looks like a frozen database, but the event has to be given up.
func TestEventWithAnEndlessQueryIsGivenUp(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	dead := env.acceptDead()
	o := env.options()
	o.MaxAttempts = 2
	o.Handle = func(ctx context.Context, tx pgx.Tx, _ *inbox.Message) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second) // long enough for the query to begin, even on a busy machine
		defer cancel()
		_, err := tx.Exec(ctx, "select pg_sleep(3600)")
		return err
	}
	env.consume(o)
	id := uuid.NewString()
	env.publish(id, "{}", nil)
	if letter := stacktest.Await(t, dead, "the dead letter"); letter.MessageId != id {
		t.Errorf("%+v", letter)
	}
}

// The database freezes while an event is handled, and answers again right after the query was interrupted. No failed attempt is counted.
func TestFreezeUntilTheTimeoutCostsNoAttempt(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	o := env.options()
	o.MaxAttempts = 1
	var tries atomic.Int64
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if tries.Add(1) > 1 {
			return effect(ctx, tx, m)
		}
		env.database.Stall()
		defer env.database.Resume(t)
		ctx, cancel := context.WithTimeout(ctx, time.Second) // long enough for the query to begin, even on a busy machine
		defer cancel()
		return effect(ctx, tx, m)
	}
	env.consume(o)
	env.publish(uuid.NewString(), "{}", nil)
	env.await(1, inbox.Handled)
	if n := env.seen()[inbox.Failed]; n != 0 {
		t.Error("a failed attempt was counted")
	}
}

// If the disk is full, or a service that Handle calls is down, no failed attempt is counted.
func TestWhatIsNotTheEventsFaultCostsNoAttempt(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	o := env.options()
	o.MaxAttempts = 1
	var tries atomic.Int64
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if err := effect(ctx, tx, m); err != nil {
			return err
		}
		switch n := tries.Add(1); {
		case n <= 3:
			_, err := tx.Exec(ctx, "do $$ begin raise 'no space left on device' using errcode = '53100'; end $$")
			return err
		case n == 4:
			return fmt.Errorf("%w: the bank answers 503", inbox.ErrUnavailable)
		case n <= 7:
			_, err := tx.Exec(ctx, "do $$ begin raise 'the server of a foreign table is down' using errcode = '08001'; end $$")
			return fmt.Errorf("%w: %w", inbox.ErrUnavailable, err)
		}
		return nil
	}
	env.consume(o)
	env.publish(uuid.NewString(), "{}", nil)
	env.await(1, inbox.Handled)
	if n := env.count("select count(*) from effects"); n != 1 || env.seen()[inbox.Failed] != 0 {
		t.Errorf("%d effects, %v", n, env.seen())
	}
	env.wantOneLine("no space left")
	env.wantOneLine(`error="unavailable`)
}

// The time that the consumer waits for another transaction with the same event does not count for the timeout of Handle.
func TestWaitForAnotherTransactionDoesNotShortenTheTimeout(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	o := env.options()
	o.MaxAttempts, o.Timeout = 1, time.Minute
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if deadline, _ := ctx.Deadline(); time.Until(deadline) < o.Timeout-8*time.Second {
			return errors.New("time is short")
		}
		return effect(ctx, tx, m)
	}
	id := uuid.New()
	other, err := env.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = other.Rollback(context.Background()) }()
	if _, err := inbox.FirstSeen(t.Context(), other, o.Name, id); err != nil {
		t.Fatal(err)
	}
	env.consume(o)
	env.publish(id.String(), "{}", nil)
	stacktest.Eventually(t, "the consumer waits for a while", func() bool {
		return env.count(`select count(*) from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'
			and now() - xact_start > interval '10 seconds'`) == 1
	})
	if err := other.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	env.await(1, inbox.Handled)
}

func TestHeadersThatFitIntoNoColumnArePoison(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	dead := env.acceptDead()
	o := env.options()
	o.LatestOnly = true
	env.consume(o)
	long := make([]byte, 50_000) // long and incompressible, so that it does not fit into an index
	for i := range long {
		long[i] = byte(' ' + rand.N(90))
	}
	for _, aggregate := range []string{"a\x00", "\xff", string(long)} {
		env.publish(uuid.NewString(), "{}", amqp.Table{"x-outbox-aggregate-id": aggregate, "x-outbox-sequence": "1"})
		stacktest.Await(t, dead, "the dead letter")
	}
}

// RabbitMQ has accepted these messages, but would not accept a plain copy with the error. They must not hold their ordering key for ever.
func TestOddMessagesBecomeDeadLetters(t *testing.T) {
	t.Parallel()
	const frameMax = 128 << 10 // RabbitMQ's default
	for name, test := range map[string]struct {
		headers   amqp.Table
		isDropped bool
	}{
		"a text that fills the frame":  {amqp.Table{"odd": strings.Repeat("x", frameMax-200)}, true},
		"arrays that fill the frame":   {amqp.Table{"odd": slices.Repeat([]any{slices.Repeat([]any{int64(1)}, 1453)}, 10)}, true},
		"a large header that has room": {amqp.Table{"odd": make([]byte, frameMax-4096)}, false},
		"too long a routing key":       {amqp.Table{"odd": 1, "x-outbox-exchange": "", "x-outbox-routing-key": strings.Repeat("x", 300)}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			env := newTestEnv(t)
			dead := env.acceptDead()
			test.headers["x-outbox-ordering-key"] = "k"
			env.publishMany(1, "poison", test.headers)
			env.publishOrdered("k", 1)
			o := env.failingOptions()
			handle := o.Handle
			o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
				if err := handle(ctx, tx, m); err != nil {
					return fmt.Errorf("%w: %s", err, strings.Repeat("long ", 1000))
				}
				return nil
			}
			env.consume(o)
			got := stacktest.Await(t, dead, "the dead letter").Headers
			if (got["odd"] == nil) != test.isDropped || (got["x-inbox-headers-dropped"] == true) != test.isDropped || got["x-inbox-error"] == nil {
				t.Errorf("%.50v", got)
			}
			env.await(1, inbox.Handled)
		})
	}
}

// Only other publishers than the relay send such messages. The consumer says what to do, and goes on when the message is gone.
func TestMessageThatTheClientCannotRead(t *testing.T) {
	t.Parallel()
	var nested any
	for range 100 {
		nested = []any{nested}
	}
	for name, header := range map[string]any{"nested": nested, "long array": make([]any, 10_000)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			env := newTestEnv(t)
			env.publishMany(1, "{}", amqp.Table{"odd": header})
			env.consume(env.options())
			env.awaitLine("remove it from the queue")
			env.redeclare(nil)
			env.publishMany(1, "{}", nil)
			env.await(1, inbox.Handled)
		})
	}
}

// After a failed commit the connection is back in the pool, and others may use it. The race detector fails this test if the consumer still
// uses the connection.
func TestFailedCommitLeavesTheConnectionAlone(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	o := env.options()
	o.Workers, o.Prefetch = 8, 8
	var failed sync.Map
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if _, again := failed.LoadOrStore(m.EventID, true); !again {
			_, _ = tx.Exec(ctx, "select 1/0") // the error is ignored, so that the commit fails
			return nil
		}
		return effect(ctx, tx, m)
	}
	const events = 200
	env.publishMany(events, "{}", nil)
	env.consume(o)
	env.await(events, inbox.Handled)
	if n := env.seen()[inbox.Failed]; n != events {
		t.Errorf("%d failed, want %d", n, events)
	}
}

// Another process has failed to handle the event, and has then died or lost its connection. This process handles the event, and must delete
// the count of failures.
func TestFailuresOfOtherProcessesAreDeletedAfterASuccess(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	id := uuid.NewString()
	env.publish(id, "{}", nil)
	d, ok, err := env.channel.Get(env.queue, false)
	if err != nil || !ok {
		t.Fatal(ok, err)
	}
	env.exec("select outbox.count_failure('billing', $1, 'no such account')", id)
	if err := d.Nack(false, true); err != nil {
		t.Fatal(err)
	}
	env.consume(env.options())
	env.await(1, inbox.Handled)
	if n := env.count("select count(*) from outbox.inbox_failures"); n != 0 {
		t.Error("the failures of an event that was handled in the end are still there")
	}
}

func TestHandlersCannotAcknowledge(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	o := env.options()
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if m.Ack(false) == nil || m.Nack(false, true) == nil {
			t.Error("acknowledged before the commit")
		}
		return effect(ctx, tx, m)
	}
	env.consume(o)
	for n := range 5 {
		env.publish(uuid.NewString(), "{}", nil)
		env.await(n+1, inbox.Handled)
	}
	if strings.Contains(env.logs.String(), "channel was closed") {
		t.Error("the channel was closed")
	}
}

func TestFrozenNodeIsSkipped(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	frozen := stacktest.NewProxy(t, stacktest.SharedAMQP(t))
	frozen.Stall()
	o := env.options()
	o.AMQPURLs = []string{"amqp://127.0.0.1:1/", frozen.URL, env.amqp.URL}
	env.consume(o)
	env.publishMany(1, "{}", nil)
	env.await(1, inbox.Handled)
}

func TestStopWhileDeclareWaitsForRabbitMQ(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	o := env.options()
	o.Declare = func(channel *amqp.Channel) error {
		stop()
		closed := channel.NotifyClose(make(chan *amqp.Error, 1))
		return cmp.Or(<-closed, amqp.ErrClosed) // like a call that gets no answer, while heartbeats still arrive
	}
	if err := stacktest.Await(t, env.runForError(ctx, o), "the end of Run"); err != nil {
		t.Error(err)
	}
}
