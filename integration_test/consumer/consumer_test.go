// Package consumer_test tests a consumer in any language. It starts a command, and looks only at the database and at RabbitMQ. README.md
// says what the command has to do.
package consumer_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestMain(m *testing.M) { stacktest.VerifyTestMain(m) }

// TestConsumers tests the consumers in the folder examples, or else the command that `make test-consumer` was given.
//
//test:slow needs Python and Node.js, and waits for retries and outages
func TestConsumers(t *testing.T) {
	if command := os.Getenv("OUTBOX_TEST_CONSUMER"); command != "" {
		checkConsumer(t, os.Getenv("OUTBOX_TEST_CONSUMER_DIR"), command)
		return
	}
	t.Run("Go", func(t *testing.T) {
		t.Parallel()
		dir := t.TempDir()
		run(t, "../../examples/service", "go", "build", "-o", dir, "./consumer")
		checkConsumer(t, dir, "./consumer")
	})
	t.Run("Python", func(t *testing.T) {
		t.Parallel()
		checkConsumer(t, "../../examples/python", "/usr/bin/python3 -B billing.py") // Debian's packages are for Debian's Python
	})
	t.Run("TypeScript", func(t *testing.T) {
		t.Parallel()
		dir := t.TempDir()
		files, err := filepath.Glob("../../examples/typescript/*.*") // without node_modules
		must(t, err)
		run(t, ".", "cp", append(files, dir)...)
		run(t, dir, "npm", "ci", "--no-audit", "--no-fund", "--prefer-offline")
		run(t, dir, "npm", "run", "check")
		checkConsumer(t, dir, "node billing.ts")
	})
}

// checkConsumer runs all checks, one after another, on a command that is started in dir.
func checkConsumer(t *testing.T, dir, command string) {
	e := newEnv(t, dir, command)
	if !e.check("it starts and consumes from the queue billing", checkStart) {
		return
	}
	e.check("an event that arrives three times has one effect", checkDuplicates)
	e.check("the events of a key stay in order", checkOrder)
	e.check("a failing event is retried after growing pauses and keeps its place", checkRetries)
	e.check("poison is given up and its key goes on", func(e *env) { checkGivingUp(e, poison) })
	e.check("a body that is no JSON is given up", func(e *env) { checkGivingUp(e, garbled) })
	e.check("a message without a UUID is given up", checkForeignMessages)
	e.check("PostgreSQL ends the connection during a handler", checkEndedSession)
	e.check("PostgreSQL is unreachable for a while", checkDatabaseOutage)
	e.check("the connection to RabbitMQ is cut during a handler", checkCutBrokerConnection)
	e.check("RabbitMQ is unreachable for a while", checkBrokerOutage)
	e.check("SIGKILL during a handler loses nothing", checkKill)
	e.check("SIGTERM during a handler ends it with exit code 0", checkStop)
	e.check("old inbox rows are pruned and recent ones are kept", checkPruning)
	e.check("in the end the queue is empty", checkEmptyQueue)
}

// outageDuration is how long a fault lasts. No check depends on what the consumer gets done in this time.
const outageDuration = 3 * time.Second

func checkStart(e *env) {
	e.await("the consumer to declare the queue billing, and to consume from it", func() bool { return e.countConsumers() > 0 })
	e.subscribeToDeadLetters()
	e.send(good)
	e.awaitInvoices()
}

func checkDuplicates(e *env) {
	repeat := func() {
		e.exec("select outbox.redeliver(array(select event_id from test.orders where kind = 'held'), 'a duplicate')")
		e.awaitPublished()
	}
	e.holdHandler(held)
	repeat() // a duplicate arrives while the first message is being handled
	e.releaseHandler()
	e.awaitInvoices()
	repeat() // another duplicate arrives after that
	e.send(good)
	e.awaitInvoices()
}

func checkOrder(e *env) {
	e.send(manyAround(good)...)
	e.awaitInvoices()
}

func checkRetries(e *env) {
	e.send(manyAround(flaky)...)
	e.awaitInvoices()
	for i, least := range []int{400, 800, 1600} {
		pause := e.count("select pg_sequence_last_value('test.attempt_' || $1::int + 1) - pg_sequence_last_value('test.attempt_' || $1::int)", i+1)
		if pause < least {
			e.t.Errorf("After failure %d of an event the consumer paused for %d ms. It has to pause for at least %d ms.", i+1, pause, least)
		}
	}
}

func checkGivingUp(e *env, bad kind) {
	e.send(good, bad, good, good)
	var id, body []byte
	must(e.t, e.db.QueryRow(e.t.Context(), "select event_id::text, body from test.orders where kind = $1", bad).Scan(&id, &body))
	e.await("the bad event in the queue billing.dead (the test raises its count in outbox.inbox_failures, to save time)", func() bool {
		e.exec("update outbox.inbox_failures set attempts = 1000 where event_id = $1 and attempts < 1000 and not is_given_up", string(id))
		_, found := e.deadLetters[string(id)]
		return found
	})
	if got := e.deadLetters[string(id)]; got != string(body) {
		e.t.Errorf("The dead letter has the body %q, but the event had %q.", got, body)
	}
	e.await(`the consumer to record the event with outbox.give_up('billing', ...)`, func() bool {
		return e.count("select count(*) from outbox.inbox_failures where consumer = 'billing' and event_id = $1 and is_given_up", string(id)) == 1
	})
	e.awaitInvoices()
}

func checkForeignMessages(e *env) {
	ids := []string{"", "no UUID"}
	for _, id := range ids {
		message := amqp.Publishing{MessageId: id, Body: []byte(`{"id": "foreign", "total": 1}`)}
		must(e.t, e.channel.PublishWithContext(e.t.Context(), "outbox", "order.placed", false, false, message))
	}
	e.send(good)
	e.awaitInvoices()
	for _, id := range ids {
		e.await(`the message with the message_id "`+id+`" in the queue billing.dead`, func() bool {
			_, found := e.deadLetters[id]
			return found
		})
	}
}

func checkEndedSession(e *env) {
	e.holdHandler(manyAround(held)...)
	e.exec("select pg_terminate_backend(pid) from pg_stat_activity where usename = 'billing'")
	e.releaseHandler()
	e.awaitInvoices()
}

func checkDatabaseOutage(e *env) {
	e.holdHandler(manyAround(held)...)
	e.exec("delete from test.failures")
	e.databaseProxy.Cut()
	e.releaseHandler()
	time.Sleep(outageDuration)
	e.databaseProxy.Resume(e.t)
	e.awaitInvoices()
	// One failure is allowed, because the consumer can't know whether the event has caused the loss of the connection.
	if n := e.count("select coalesce(max(n), 0) from (select count(*) as n from test.failures group by event_id) as counts"); n > 1 {
		e.t.Errorf("The consumer counted %d failures of one event during the outage. So a longer outage would make it give up good events.", n)
	}
}

// The consumer can connect again at once, and so gets the messages again while its first handler still runs.
func checkCutBrokerConnection(e *env) {
	e.holdHandler(manyAround(held)...)
	e.brokerProxy.Cut()
	e.brokerProxy.Resume(e.t)
	time.Sleep(outageDuration)
	e.releaseHandler()
	e.awaitInvoices()
}

// The handler ends during the outage, so the consumer can commit, but can't acknowledge.
func checkBrokerOutage(e *env) {
	e.holdHandler(manyAround(held)...)
	e.brokerProxy.Cut()
	e.releaseHandler()
	time.Sleep(outageDuration)
	e.brokerProxy.Resume(e.t)
	e.awaitInvoices()
}

func checkKill(e *env) {
	e.holdHandler(manyAround(held)...)
	e.consumer.kill()
	e.releaseHandler()
	e.startConsumer()
	e.awaitInvoices()
}

func checkStop(e *env) {
	e.holdHandler(manyAround(held)...)
	e.consumer.signal(syscall.SIGTERM)
	time.Sleep(time.Second) // so that the signal arrives while the handler still runs
	e.releaseHandler()
	if state := e.awaitExit(); !state.Success() {
		e.t.Errorf("After SIGTERM the consumer ended with %q. It has to end with exit code 0.", state)
	}
	e.startConsumer()
	e.awaitInvoices()
}

func checkPruning(e *env) {
	const oldRows = "select count(*) from outbox.inbox where consumer = $1 and processed_at < now() - make_interval(days => $2)"
	e.await("the consumer to delete an inbox row that is 31 days old, with outbox.prune_inbox", func() bool {
		return e.count(oldRows, "billing", 30) == 0
	})
	if e.count(oldRows, "billing", 28) == 0 {
		e.t.Error("The consumer has deleted an inbox row that is only 29 days old.")
	}
	if e.count(oldRows, "shipping", 30) == 0 {
		e.t.Error("The consumer has deleted an inbox row of another consumer.")
	}
}

// RabbitMQ counts the messages that were not acknowledged only after it has taken them back. So this check stops the consumer. The stop
// may overtake the last acknowledgement, so one message may remain.
func checkEmptyQueue(e *env) {
	e.send(good)
	e.awaitInvoices()
	e.consumer.signal(syscall.SIGTERM)
	e.awaitExit()
	e.awaitNoConsumer()
	queue, err := e.channel.QueueDeclarePassive("billing", true, false, false, false, nil)
	must(e.t, err)
	if queue.Messages > 1 {
		e.t.Errorf("%d messages are still in the queue billing, because the consumer has not acknowledged them.", queue.Messages)
	}
}

// run runs a program in dir, and ends the test if it fails.
func run(t *testing.T, dir, program string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = dir
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, output)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
