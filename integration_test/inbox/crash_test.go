package inbox_test

import (
	"context"
	"errors"
	"log"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// consumerCommand is the argument that makes the test binary call runKillableConsumer.
const consumerCommand = "killable-consumer"

// runKillableConsumer runs a consumer until an event with the body "kills" kills the process.
func runKillableConsumer(databaseURL, amqpURL, queue string) {
	pool, err := pgxpool.New(context.Background(), databaseURL)
	if err != nil {
		log.Fatal(err)
	}
	o := inbox.DefaultOptions()
	o.Name, o.Queue, o.DeadLetterExchange, o.AMQPURLs, o.Database = "billing", queue, queue+"-dead", []string{amqpURL}, pool
	o.BackoffBase, o.BackoffMax = time.Hour, time.Hour
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		switch string(m.Body) {
		case "kills":
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {}
		case "fails":
			return errors.New("no such account")
		}
		return effect(ctx, tx, m)
	}
	c, err := inbox.New(o)
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(c.Run(context.Background()))
}

// The process is killed more often than the delivery limit of RabbitMQ 4 allows. Only the events that kill it become dead letters, and
// failing ones if there are some.
//
//test:slow starts dozens of processes
func TestEventsThatKillTheProcess(t *testing.T) {
	t.Parallel()
	for name, failing := range map[string]int{"alone": 0, "behind failing events": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			env := newTestEnv(t)
			dead := env.acceptDead()
			env.redeclare(amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 20, "x-dead-letter-exchange": env.exchange})
			const killers, goodPerKiller = 10, 10
			env.publishMany(failing, "fails", nil)
			for range killers {
				env.publishMany(1, "kills", nil)
				env.publishMany(goodPerKiller, "{}", nil)
			}
			var restarting sync.WaitGroup
			t.Cleanup(restarting.Wait)
			restarting.Go(func() {
				for t.Context().Err() == nil {
					process := exec.CommandContext(t.Context(), os.Args[0], consumerCommand, env.database.URL, env.amqp.URL, env.queue)
					process.Stderr = &env.logs
					_ = process.Run()
				}
			})
			for givenUp := map[string]bool{}; len(givenUp) < killers; {
				letter := stacktest.Await(t, dead, "a dead letter")
				if why, _ := letter.Headers["x-inbox-error"].(string); string(letter.Body) == "kills" && strings.Contains(why, "process died") {
					givenUp[letter.MessageId] = true
				} else if string(letter.Body) != "fails" {
					t.Fatalf("dead letter %s with %v\n%s", letter.Body, letter.Headers, &env.logs)
				}
			}
			env.publishMany(10, "fails", nil) // they would use up the reduced prefetch
			env.publishMany(1, "{}", nil)
			stacktest.Eventually(t, "all good events", func() bool { return env.count("select count(*) from effects") == killers*goodPerKiller+1 })
		})
	}
}

// runForError runs a consumer until ctx is done, and returns a channel that gets the result of Run.
func (env *testEnv) runForError(ctx context.Context, o inbox.Options) <-chan error {
	env.tb.Helper()
	o.Database = env.pool
	c, err := inbox.New(o)
	if err != nil {
		env.tb.Fatal(err)
	}
	result := make(chan error, 1)
	var running sync.WaitGroup
	running.Go(func() { result <- c.Run(ctx) })
	env.tb.Cleanup(running.Wait)
	return result
}

// hangingOptions returns options with a handler that ignores its context if the event's body is "hangs". It then sends to began.
func (env *testEnv) hangingOptions() (o inbox.Options, began <-chan struct{}) {
	calls := make(chan struct{}, 100)
	o = env.options()
	o.Timeout = 2 * time.Second
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		err := effect(ctx, tx, m)
		if string(m.Body) == "hangs" {
			calls <- struct{}{}
			<-env.tb.Context().Done()
		}
		return err
	}
	return o, calls
}

// The connection to RabbitMQ is lost while a handler hangs. The consumer reconnects, gives the event up, and can be stopped.
func TestHandlerThatNeverReturns(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	dead := env.acceptDead()
	o, began := env.hangingOptions()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	result := env.runForError(ctx, o)
	env.publishMany(1, "hangs", nil)
	stacktest.Await(t, began, "the handler")
	env.amqp.Cut()
	env.amqp.Resume(t)
	env.publishMany(10, "{}", nil)
	env.awaitLine("Handle ignores its context")
	stacktest.Await(t, dead, "the dead letter")
	stacktest.Eventually(t, "the good events", func() bool { return env.count("select count(*) from effects where body = '{}'") == 10 })
	stop()
	if err := stacktest.Await(t, result, "the end of Run"); err == nil || !strings.Contains(err.Error(), "Handle ignores") {
		t.Errorf("Run returns %v", err)
	}
	if env.count("select count(*) from effects where body = 'hangs'") != 0 {
		t.Error("the abandoned call has an effect")
	}
}

// A handler that ignores its context waits for a frozen database. That is an outage, and not the fault of the event.
//
//test:slow waits for the timeout of a frozen connection
func TestFreezeWithoutAContextCostsNoAttempt(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	o := env.options()
	o.MaxAttempts, o.Timeout = 1, 3*time.Second
	freeze := sync.OnceFunc(env.database.StallOpen)
	o.Handle = func(_ context.Context, tx pgx.Tx, m *inbox.Message) error {
		freeze()
		return effect(context.Background(), tx, m)
	}
	env.consume(o)
	env.publishMany(1, "{}", nil)
	env.await(1, inbox.Handled)
}

func TestRunEndsIfAllWorkersHang(t *testing.T) {
	t.Parallel()
	for name, acceptsDead := range map[string]bool{"with a dead-letter exchange": true, "without": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			env := newTestEnv(t)
			var dead <-chan amqp.Delivery
			if acceptsDead {
				dead = env.acceptDead()
			}
			o, _ := env.hangingOptions()
			env.publishMany(2*o.Workers, "hangs", nil)
			if err := stacktest.Await(t, env.runForError(t.Context(), o), "the end of Run"); err == nil || !strings.Contains(err.Error(), "Workers") {
				t.Errorf("Run returns %v", err)
			}
			if acceptsDead {
				stacktest.Await(t, dead, "a dead letter, so that the next process gets further")
			}
		})
	}
}

func TestStreamIsRefused(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.redeclare(amqp.Table{"x-queue-type": "stream"})
	err := stacktest.Await(t, env.runForError(t.Context(), env.options()), "the end of Run")
	if err == nil || !strings.Contains(err.Error(), "is a stream") || !strings.Contains(err.Error(), env.queue) {
		t.Errorf("Run returns %v", err)
	}
}
