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
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// Fifty messages contain the same event, and two consumers with five workers each receive them. The event must have one effect.
func TestOneEffectHoweverOftenTheEventComes(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	id := uuid.NewString()
	for range 50 {
		env.publish(id, "{}", nil)
	}
	o := env.options()
	o.Workers, o.Prefetch = 5, 5
	env.consume(o)
	env.consume(o)
	env.await(49, inbox.Duplicate)
	if n := env.count("select count(*) from effects"); n != 1 || env.seen()[inbox.Handled] != 1 {
		t.Errorf("%d effects, outcomes %v", n, env.seen())
	}
}

// Connections to both servers are lost while messages are handled, and some of them between the commit and the acknowledgement.
func TestLostConnectionsCostNeitherEffectsNorAttempts(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	const events = 400
	ids := make([]string, events)
	for i := range ids {
		ids[i] = uuid.NewString()
		env.publish(ids[i], "{}", nil)
	}
	o := env.options()
	var tries, handled atomic.Int64
	var tried sync.Map // the ids of the events that were tried
	observe := o.Observe
	o.Observe = func(m *inbox.Message, outcome inbox.Outcome) {
		observe(m, outcome)
		if outcome == inbox.Handled && handled.Add(1)%100 == 50 {
			env.amqp.Cut() // the effect is committed, but the message is not acknowledged
			env.amqp.Resume(t)
		}
	}
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if err := effect(ctx, tx, m); err != nil {
			return err
		}
		// Each event loses its connection to the database at most twice, because the third time counts as a failure of the event.
		_, again := tried.LoadOrStore(m.EventID, true)
		switch n := tries.Add(1); {
		case n%100 == 20 && !again:
			_, err := tx.Exec(ctx, "select pg_terminate_backend(pg_backend_pid())")
			return err
		case n == 70:
			env.database.Cut() // after the effect, and before the commit
			env.database.Resume(t)
		}
		return nil
	}
	env.consume(o)
	stacktest.Eventually(t, "all handled", func() bool { return env.count("select count(distinct event_id) from effects") == events })
	env.await(1, inbox.Duplicate)
	if n := env.count("select count(*) from effects"); n != events {
		t.Errorf("%d effects of %d events", n, events)
	}
	if n := env.seen()[inbox.Failed] + env.count("select count(*) from outbox.inbox_failures"); n != 0 {
		t.Errorf("lost connections were counted as %d failures", n)
	}
}

func TestOutageOfTheDatabaseCostsNoAttempt(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	o := env.options()
	o.MaxAttempts = 1
	env.consume(o)
	env.awaitLine("consuming")
	env.database.Cut()
	env.publish(uuid.NewString(), "{}", nil)
	env.awaitLine("events wait")
	env.exec("drop function outbox.first_seen") // an error of the inbox must not count as a failure of the event either
	env.database.Resume(t)
	env.awaitLine("has no inbox")
	env.exec(`create function outbox.first_seen(consumer text, event_id uuid) returns boolean language sql as $$ select true $$`)
	env.await(1, inbox.Handled)
	env.awaitLine("events are handled again")
	if env.seen()[inbox.Failed] != 0 {
		t.Error("a failed attempt was counted")
	}
	env.wantOneLine("has no inbox")
}

// After an error of the handler its changes and the inbox row are rolled back, and the event is tried again.
func TestFailedAttemptLeavesNothingAndIsRepeated(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	o := env.options()
	var attempts atomic.Int64
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if len(m.Headers) != 1 || string(m.Body) != "{}" {
			t.Errorf("%v and %q, which an earlier attempt has changed", m.Headers, m.Body)
		}
		if err := effect(ctx, tx, m); err != nil {
			return err
		}
		m.Headers["of"], m.Body[0] = "this attempt", 'x'
		switch attempts.Add(1) {
		case 1:
			return errors.New("no such account")
		case 2:
			panic("a nil map")
		case 3:
			_, _ = tx.Exec(ctx, "select 1/0") // the error is ignored, so that the commit fails
		}
		return nil
	}
	env.consume(o)
	env.publish(uuid.NewString(), "{}", amqp.Table{"tenant": "a"})
	env.await(1, inbox.Handled)
	if n := env.count("select count(*) from effects"); n != 1 || env.seen()[inbox.Failed] != 3 {
		t.Errorf("%d effects, outcomes %v", n, env.seen())
	}
	if n := env.count("select count(*) from outbox.inbox_failures"); n != 0 {
		t.Error("the failures of an event that was handled in the end are still there")
	}
}

// An event that always fails is sent to the dead-letter exchange after MaxAttempts, also if the consumer restarts in between. Other events
// are not affected.
func TestGivenUpAfterMaxAttempts(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	dead := env.acceptDead()
	poison := uuid.NewString()
	o := env.options()
	o.MaxAttempts = 5
	o.Workers, o.Prefetch = 1, 1
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if m.MessageId == poison {
			return errors.New("no such account")
		}
		return effect(ctx, tx, m)
	}
	env.publish(poison, `{"total": 7}`, amqp.Table{"tenant": "a"})
	o.BackoffBase, o.BackoffMax = time.Minute, time.Minute
	for n := 1; n <= 2; n++ { // each run makes one attempt, and then waits
		stop := env.consume(o)
		env.await(n, inbox.Failed)
		stop()
		env.skipBackoffs()
	}
	o.BackoffBase = time.Millisecond
	o.BackoffMax = time.Millisecond
	env.consume(o)
	env.publish(uuid.NewString(), "{}", nil)
	env.await(1, inbox.Handled)
	letter := stacktest.Await(t, dead, "the dead letter")
	env.await(1, inbox.DeadLettered)
	got := fmt.Sprintf("%s %s %v", letter.Body, letter.Type, letter.Headers)
	want := fmt.Sprintf(`{"total": 7} order.placed map[tenant:a x-inbox-attempts:5 x-inbox-consumer:billing `+
		`x-inbox-error:no such account x-inbox-queue:%s]`, env.queue)
	if got != want || letter.MessageId != poison || letter.RoutingKey != env.queue {
		t.Error(got)
	}
	if seen := env.seen(); seen[inbox.Failed] != 5 || seen[inbox.DeadLettered] != 1 {
		t.Errorf("%v", seen)
	}
	if env.count("select count(*) from outbox.inbox_failures where not is_given_up")+
		env.count("select count(*) from outbox.inbox where event_id = $1", poison) != 0 {
		t.Error("the event that was given up counts as failing or as handled")
	}
}

func TestGivenUpAtOnce(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	dead := env.acceptDead()
	o := env.options()
	o.LatestOnly = true
	o.Handle = func(context.Context, pgx.Tx, *inbox.Message) error {
		return fmt.Errorf("%w: no such currency", inbox.ErrPoison)
	}
	env.consume(o)
	sequence := amqp.Table{"x-outbox-sequence": "1"}
	for want, publish := range map[string]func(){
		"no such currency":        func() { env.publish(uuid.NewString(), "{}", sequence) },
		`message_id "17"`:         func() { env.publish("17", "{}", sequence) },
		"no header x-outbox-sequ": func() { env.publish(uuid.NewString(), "{}", nil) },
	} {
		publish()
		letter := stacktest.Await(t, dead, "the dead letter")
		if got, _ := letter.Headers["x-inbox-error"].(string); !strings.Contains(got, want) {
			t.Errorf("given up because of %q, want %q", got, want)
		}
	}
}

// The relay sends an event that an operator has redelivered to one queue with these two headers.
func TestRedeliveredToThisQueueOnly(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	dead := env.acceptDead()
	o := env.options()
	o.Handle = func(_ context.Context, _ pgx.Tx, m *inbox.Message) error {
		return fmt.Errorf("%w: exchange %s", inbox.ErrPoison, m.Exchange)
	}
	env.consume(o)
	env.publish(uuid.NewString(), "{}", amqp.Table{"x-outbox-exchange": "outbox", "x-outbox-routing-key": "order.placed"})
	letter := stacktest.Await(t, dead, "the dead letter")
	if why, _ := letter.Headers["x-inbox-error"].(string); letter.RoutingKey != "order.placed" || !strings.HasSuffix(why, "exchange outbox") {
		t.Errorf("dead letter with routing key %s, because of %s", letter.RoutingKey, why)
	}
}

// If the dead-letter exchange does not exist, or no queue is bound to it, an event that is given up stays in its queue.
func TestNothingIsThrownAway(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	o := env.options()
	o.MaxAttempts = 1
	o.Handle = func(context.Context, pgx.Tx, *inbox.Message) error { return errors.New("no such account") }
	env.consume(o)
	env.publish(uuid.NewString(), "{}", nil)
	env.awaitLine("NOT_FOUND - no exchange")
	if err := env.channel.ExchangeDeclare(env.exchange, "fanout", false, false, false, false, nil); err != nil {
		t.Fatal(err)
	}
	accepted := env.amqp.Accepted()
	stacktest.Eventually(t, "tried again, with no queue bound", func() bool { return env.amqp.Accepted() > accepted+1 })
	if env.seen()[inbox.DeadLettered] != 0 {
		t.Error("reported as dead-lettered, but no queue has the message")
	}
	dead := env.acceptDead()
	stacktest.Await(t, dead, "the dead letter")
	env.await(1, inbox.DeadLettered)
}

func TestLatestOnlyDropsWhatIsOlder(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	o := env.options()
	o.LatestOnly = true
	o.Workers, o.Prefetch = 1, 1
	env.consume(o)
	send := func(aggregate string, sequence int64) {
		env.publish(uuid.NewString(), fmt.Sprintf("%s%d", aggregate, sequence), amqp.Table{
			"x-outbox-aggregate-type": "order", "x-outbox-aggregate-id": aggregate, "x-outbox-sequence": fmt.Sprint(sequence),
		})
	}
	for _, sequence := range []int64{2, 5, 4, 9, 3, 10} {
		send("a", sequence)
	}
	send("b", 1)
	env.await(5, inbox.Handled)
	env.await(2, inbox.Outdated)
	if env.count("select count(*) from effects where body in ('a2', 'a5', 'a9', 'a10', 'b1')") != 5 ||
		env.count("select count(*) from outbox.inbox") != 7 {
		t.Errorf("%v", env.seen())
	}
}

// When the consumer stops, it finishes and acknowledges the current message. The others stay in the queue.
func TestCleanStop(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	o := env.options()
	o.Workers, o.Prefetch = 1, 10
	in, out := make(chan struct{}, 10), make(chan struct{})
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		in <- struct{}{}
		<-out
		return effect(ctx, tx, m)
	}
	env.publishMany(10, "{}", nil)
	cancel, wait := env.start(o)
	<-in
	cancel()
	close(out)
	wait()
	left := 0
	stacktest.Eventually(t, "the others back in the queue", func() bool {
		q, err := env.channel.QueueDeclarePassive(env.queue, true, false, false, false, nil)
		if err != nil {
			t.Fatal(err)
		}
		left = q.Messages
		return left > 0
	})
	if effects := env.count("select count(*) from effects"); effects+left != 10 || env.seen()[inbox.Handled] != effects {
		t.Errorf("%d effects and %d messages left, of 10", effects, left)
	}
}

func TestConsumerWaitsForRabbitMQ(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.amqp.Cut()
	o := env.options()
	o.AMQPURLs = []string{"amqp://guest:secret@127.0.0.1:1/", env.amqp.URL}
	o.Declare = func(ch *amqp.Channel) error {
		_, err := ch.QueueDeclare(env.queue, true, false, false, false, nil)
		return err
	}
	env.consume(o)
	env.awaitLine("no connection to RabbitMQ")
	env.amqp.Resume(t)
	env.publish(uuid.NewString(), "{}", nil)
	env.await(1, inbox.Handled)
	if _, err := env.channel.QueueDelete(env.queue, false, false, false); err != nil { // the consumer declares it again
		t.Fatal(err)
	}
	stacktest.Eventually(t, "the queue is back", func() bool {
		env.publish(uuid.NewString(), "{}", nil)
		return env.seen()[inbox.Handled] > 1
	})
	env.wantOneLine("connection refused")
	env.wantOneLine("the queue was deleted") // a new cause is logged at once
	if strings.Contains(env.logs.String(), "secret") {
		t.Error("the log shows a password")
	}
}

func TestHandlerGetsTheTraceContext(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	o := env.options()
	got := make(chan trace.SpanContext, 1)
	o.Handle = func(ctx context.Context, _ pgx.Tx, _ *inbox.Message) error {
		got <- trace.SpanContextFromContext(ctx)
		return nil
	}
	env.consume(o)
	env.publish(uuid.NewString(), "{}", amqp.Table{"traceparent": "00-01000000000000000000000000000000-0200000000000000-01"})
	if span := <-got; !span.IsRemote() || span.SpanID() != (trace.SpanID{2}) {
		t.Errorf("%+v", span)
	}
}

func TestRetention(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.exec(`insert into outbox.inbox
		select 'billing', gen_random_uuid(), now() - interval '31 days' from generate_series(1, 25000)`)
	env.exec(`insert into outbox.inbox
		select 'billing', gen_random_uuid(), now() - interval '29 days' from generate_series(1, 10)`)
	env.exec("insert into outbox.inbox values ('stock', gen_random_uuid(), now() - interval '90 days')")
	env.consume(env.options())
	stacktest.Eventually(t, "the old rows deleted", func() bool {
		return env.count("select count(*) from outbox.inbox where consumer = 'billing'") == 10
	})
	if env.count("select count(*) from outbox.inbox where consumer = 'stock'") != 1 {
		t.Error("the row of another consumer was deleted")
	}
}
