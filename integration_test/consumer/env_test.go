package consumer_test

import (
	"crypto/rand"
	_ "embed"
	"fmt"
	"log/slog"
	"net/url"
	"os/exec"
	"strconv"
	"strings"
	"sync"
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

// progressTimeout is how long a check waits while no invoice is written. It is shorter than stacktest.Timeout, because
// somebody who is writing a consumer waits for the result.
const progressTimeout = time.Minute

const pollInterval = 150 * time.Millisecond

// settleTime is how long a check gives the consumer to do something wrong. A slow machine only makes the check milder.
const settleTime = 2 * time.Second

// env is the environment of one check: a database, a vhost, a relay between them, and a payment service. The consumer
// connects through proxies. The relay and the test connect directly. Only one goroutine at a time may use it.
type env struct {
	t        *testing.T
	suite    *suite
	db       *pgx.Conn        // a superuser's connection; holdHandler takes its advisory lock here
	broker   *amqp.Connection // nil before useVhost
	channel  *amqp.Channel
	payments *payments

	eval func(erlang string) string // evaluates expressions in the RabbitMQ of broker

	command           string
	loginURL, amqpURL string                // the servers behind the proxies of the next process
	processes         []*process            // also those that have ended
	subscribers       map[string][]*process // the processes of startOn, by queue

	deadLetterQueue <-chan amqp.Delivery
	deadLetters     map[string]amqp.Delivery // the messages that were read from deadLetterQueue, by message id
}

// startPostgres starts a server on which each new database has the outbox and tables.sql, and returns its URL. The shared
// server can't be used, because the test creates roles.
func startPostgres(t *testing.T) string {
	serverURL := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true}).DatabaseURL
	template, err := url.Parse(serverURL)
	must(t, err)
	template.Path = "/template1"
	db := stacktest.Connect(t, template.String())
	must(t, sql.Migrate(t.Context(), db, "outbox", nil))
	stacktest.Exec(t, db, sql.GrantStatements("outbox"))
	stacktest.Exec(t, db, tables)
	must(t, db.Close(t.Context()))
	return serverURL
}

// newEnv creates a database, and starts the payment service.
func newEnv(t *testing.T, s *suite, command string) *env {
	e := &env{
		t: t, suite: s, command: command, payments: startPayments(t),
		subscribers: map[string][]*process{}, deadLetters: map[string]amqp.Delivery{},
		eval: func(erlang string) string { return stacktest.Rabbitmqctl(t, "eval", erlang) },
	}
	name := "check_" + strings.ToLower(rand.Text())
	stacktest.Exec(t, stacktest.Connect(t, s.postgresURL), "create database "+name)
	database, err := url.Parse(s.postgresURL)
	must(t, err)
	database.Path = "/" + name
	e.db = stacktest.Connect(t, database.String())
	database.User = url.UserPassword("billing", "billing-secret")
	e.loginURL = database.String()
	return e
}

// useVhost connects to a vhost, and starts the relay. Unless the check has called it, start calls it with a new vhost.
func (e *env) useVhost(amqpURL string) {
	var err error
	e.amqpURL = amqpURL
	e.broker, err = amqp.Dial(amqpURL)
	must(e.t, err)
	e.t.Cleanup(func() { _ = e.broker.Close() })
	e.channel, err = e.broker.Channel()
	must(e.t, err)
	must(e.t, e.channel.ExchangeDeclare("outbox", "topic", true, false, false, false, nil)) // the relay may do that too late
	startRelay(e.t, e.db.Config().ConnString(), amqpURL)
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

// requireProgram ends the check if a command fails. The check is then skipped for a user's consumer, and fails for ours.
func (e *env) requireProgram(what, program string, args ...string) {
	e.t.Helper()
	if err := exec.CommandContext(e.t.Context(), program, args...).Run(); err != nil {
		if userCommand != "" {
			e.t.Skipf("NOT CHECKED: this check needs %s (%v).", what, err)
		}
		e.t.Fatalf("This check needs %s (%v).", what, err)
	}
}

// await waits until condition returns true. what completes the sentence "The test waited for". The check fails at once
// if the consumer ends or gives up a good event, and otherwise after progressTimeout without a new invoice.
func (e *env) await(what string, condition func() bool) {
	e.t.Helper()
	invoices := 0
	progressAt := time.Now()
	for {
		e.readDeadLetters()
		for _, p := range e.processes {
			if p.hasEnded() && !p.isSignaled {
				e.t.Fatalf("Process %d ended by itself (%s), while the test waited for %s.", p.number, p.cmd.ProcessState, what)
			}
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
		time.Sleep(pollInterval)
	}
}

// subscribe consumes from a queue on a new channel, without acknowledging.
func (e *env) subscribe(queue string) (*amqp.Channel, <-chan amqp.Delivery) {
	e.t.Helper()
	channel, err := e.broker.Channel()
	must(e.t, err)
	must(e.t, channel.Qos(2000, 0, false))
	messages, err := channel.Consume(queue, "", false, false, false, false, nil)
	if err != nil {
		e.t.Fatalf("The test can't read the queue %s, which has to be declared by now: %v", queue, err)
	}
	return channel, messages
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
			e.deadLetters[m.MessageId] = m
			if e.count("select count(*) from test.orders where is_good and event_id::text = $1", m.MessageId) > 0 {
				e.t.Fatalf("The consumer has given up a good event: %s is in the queue billing.dead.", m.Body)
			}
		default:
			return
		}
	}
}

// evalOnQueue evaluates Erlang expressions with the variable Queue in RabbitMQ. It returns 0 if there is no such queue.
// AMQP can't ask for a queue's arguments, its unacknowledged messages, or the consumers that stand by.
func (e *env) evalOnQueue(queue, expressions string) string {
	e.t.Helper()
	result := e.eval(fmt.Sprintf(`case rabbit_amqqueue:lookup(rabbit_misc:r(<<"%s">>, queue, <<"%s">>)) of
		{ok, Queue} -> %s; {error, not_found} -> 0 end.`, e.broker.Config.Vhost, queue, expressions))
	return strings.Trim(result, "\" \n")
}

// countConsumers returns the number of a queue's consumers, with those that stand by.
func (e *env) countConsumers(queue string) int {
	e.t.Helper()
	// The call can fail while the queue is being declared.
	n, err := strconv.Atoi(e.evalOnQueue(queue, "try length(rabbit_amqqueue:consumers(Queue)) catch _:_ -> 0 end"))
	must(e.t, err)
	return n
}

// awaitEmptyQueues waits until the consumer has acknowledged all messages.
func (e *env) awaitEmptyQueues() {
	e.t.Helper()
	// This asks the queue itself, because RabbitMQ's statistics are several seconds old.
	const countMessages = `{ok, {_, Messages}, _} =
		ra:local_query(amqqueue:get_pid(Queue), fun rabbit_fifo:query_messages_total/1, 60000), Messages`
	for queue := range e.subscribers {
		e.await("the consumer to acknowledge all messages of the queue "+queue, func() bool {
			return e.evalOnQueue(queue, countMessages) == "0"
		})
	}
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
