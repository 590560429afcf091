package inbox_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestHandlerMayChangeItsRole(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.acceptDead()
	var tries atomic.Int64
	o := env.options()
	o.Handle = func(ctx context.Context, tx pgx.Tx, _ *inbox.Message) error {
		if tries.Add(1) == 1 {
			return errors.New("the first attempt fails")
		}
		_, err := tx.Exec(ctx, "set local role pg_monitor") // has no rights on the inbox
		return err
	}
	env.consume(o)
	env.publishMany(1, "{}", nil)
	stacktest.Eventually(t, "the last attempt", func() bool { return env.seen()[inbox.Handled]+env.seen()[inbox.DeadLettered] > 0 })
	if n := env.count("select count(*) from outbox.inbox_failures"); n != 0 || tries.Load() != 2 {
		t.Errorf("%d rows of failures are left after %d attempts", n, tries.Load())
	}
}

// The event has failed before the outage. After a restart it must not wait for the back-off of these failures.
func TestWaitingEventHasNoBackoffAfterARestart(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	id := uuid.NewString()
	env.exec("select outbox.count_failure('billing', $1, 'before the outage')", id)
	o := env.options()
	o.BackoffBase, o.BackoffMax = time.Hour, time.Hour
	o.Handle = func(context.Context, pgx.Tx, *inbox.Message) error { return inbox.ErrUnavailable }
	stop := env.consume(o)
	env.publish(id, "{}", nil)
	stacktest.Eventually(t, "the inbox says that the event waits", func() bool {
		return env.count("select count(*) from outbox.inbox_failures where waiting_since is not null and attempts = 1") == 1
	})
	stop()
	o.Handle = effect
	env.consume(o)
	env.await(1, inbox.Handled)
}

func TestEventWaitsEvenIfTheSchemaIsTooOldToRecordThat(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.exec("drop function outbox.retry_when_available")
	var tries atomic.Int64
	o := env.options()
	o.MaxAttempts = 1
	o.Handle = func(context.Context, pgx.Tx, *inbox.Message) error {
		if tries.Add(1) <= 3 {
			return inbox.ErrUnavailable
		}
		return nil
	}
	env.consume(o)
	env.publishMany(1, "{}", nil)
	env.await(1, inbox.Handled)
	env.wantOneLine("operators can't see that events wait for another service")
}

// Each of many keys has a long backlog, so each always has an event that wants a worker.
func TestRetriesDoNotWaitBehindAllOtherKeys(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	const keys, eventsPerKey = 15, 15
	env.publishMany(3, "fails", nil)
	for key := range keys {
		env.publishMany(eventsPerKey, "{}", amqp.Table{"x-outbox-ordering-key": fmt.Sprint(key)})
	}
	o := env.failingOptions()
	o.Workers, o.MaxAttempts = 1, 1_000_000
	o.BackoffBase, o.BackoffMax = time.Nanosecond, time.Nanosecond
	env.consume(o)
	env.await(keys*eventsPerKey/2, inbox.Handled)
	if seen := env.seen(); seen[inbox.Failed] < seen[inbox.Handled]/3 {
		t.Errorf("retries and first attempts do not alternate: %v", seen)
	}
}
