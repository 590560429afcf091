package inbox_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// poisonOptions returns the options of a consumer that gives up each event at once.
func (env *testEnv) poisonOptions() inbox.Options {
	o := env.options()
	o.Handle = func(context.Context, pgx.Tx, *inbox.Message) error {
		return fmt.Errorf("%w: no such currency", inbox.ErrPoison)
	}
	return o
}

func TestGivingUpIsRecordedAfterAnOutage(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.acceptDead()
	o := env.poisonOptions()
	o.Observe = func(_ *inbox.Message, outcome inbox.Outcome) {
		if outcome == inbox.Failed { // the failure is counted, and the dead letter comes next
			env.database.Cut()
		}
	}
	env.consume(o)
	id := uuid.NewString()
	env.publish(id, "{}", nil)
	env.awaitLine("events wait for the end of an outage")
	env.database.Resume(t)
	stacktest.Eventually(t, "the event is recorded as given up", func() bool {
		return env.count(`select count(*) from outbox.inbox_failures
			where event_id = $1 and is_given_up and queue = $2 and last_error = 'poison: no such currency'`, id, env.queue) == 1
	})
}

// An operator redelivers an event, and the consumer restarts before it has handled it.
func TestEventThatWasGivenUpHasNoBackoff(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	id := uuid.NewString()
	env.exec("select outbox.give_up('billing', $1, 'no such currency')", id)
	env.publish(id, "{}", nil)
	stacktest.Eventually(t, "the message is put back, and so counts as redelivered", func() bool {
		d, ok, err := env.channel.Get(env.queue, false)
		return err == nil && ok && d.Nack(false, true) == nil
	})
	o := env.options()
	o.BackoffBase = time.Hour
	o.BackoffMax = time.Hour
	env.consume(o)
	env.await(1, inbox.Handled)
}

// status reads only the newest rows of failures, so those of handled events could hide an event that is still given up.
func TestHandledRedeliveryLeavesNoFailure(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	for _, header := range []string{"x-outbox-redelivery", "x-inbox-error"} {
		id := uuid.NewString()
		env.exec("select outbox.give_up('billing', $1, 'no such currency')", id)
		env.publish(id, "{}", amqp.Table{header: "1"})
	}
	env.consume(env.options())
	env.await(2, inbox.Handled)
	if env.count("select count(*) from outbox.inbox_failures") != 0 {
		t.Error("the row of a given-up event is left")
	}
}

func TestConsumerWorksWithoutTheFunctionGiveUp(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]string{
		"the schema is older": "drop function outbox.give_up",
		"it is not granted": `create or replace function outbox.give_up(consumer text, event_id uuid, error text, queue text default null)
			returns void language plpgsql as 'begin raise insufficient_privilege; end'`, // because the test's superuser lacks no privilege
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			env := newTestEnv(t)
			env.acceptDead()
			env.exec(change)
			env.consume(env.poisonOptions())
			env.publishMany(3, "{}", nil)
			env.await(3, inbox.DeadLettered)
			env.wantOneLine("give_up is missing or not granted: run `outbox-relay migrate`")
			if n := env.count("select count(*) from outbox.inbox_failures"); n != 0 {
				t.Errorf("%d events would not have all their attempts again", n)
			}
		})
	}
}
