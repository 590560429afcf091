package consumer_test

import (
	"net/http"
	"slices"
	"syscall"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

func checkStart(e *env) {
	e.start()
	e.send(good)
	e.awaitInvoices()
	calls := e.payments.calls(ofOrder(1))
	if len(calls) == 0 {
		e.t.Fatal("The handler has to post the event's body to PAYMENTS_URL.")
	}
	if key := calls[0].idempotencyKey; key != e.eventID(1) {
		e.t.Errorf("The header Idempotency-Key is %q. It has to be the event's id.", key)
	}
}

func checkDuplicates(e *env) {
	e.start()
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
}

func checkRetries(e *env) {
	e.start()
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
	e.start()
	e.send(good, bad, good, good)
	var id, body []byte
	must(e.t, e.db.QueryRow(e.t.Context(), "select event_id::text, body from test.orders where kind = $1", bad).Scan(&id, &body))
	e.await("the bad event in the queue billing.dead (the test raises its count in outbox.inbox_failures, to save time)", func() bool {
		e.exec("update outbox.inbox_failures set attempts = 1000 where event_id = $1 and attempts < 1000 and not is_given_up", string(id))
		_, found := e.deadLetters[string(id)]
		return found
	})
	if got := string(e.deadLetters[string(id)].Body); got != string(body) {
		e.t.Errorf("The dead letter has the body %q, but the event had %q.", got, body)
	}
	e.await(`the consumer to record the event with outbox.give_up('billing', ...)`, func() bool {
		return e.count("select count(*) from outbox.inbox_failures where consumer = 'billing' and event_id = $1 and is_given_up", string(id)) == 1
	})
}

func checkForeignMessages(e *env) {
	e.start()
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

func checkPruning(e *env) {
	e.start()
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

// A handler that can't be interrupted gets its answer after the timeout, and must not write a second invoice then.
func checkHandlerTimeout(e *env) {
	e.start("TIMEOUT_SECONDS=2")
	e.payments.answerIf(hold, ofOrder(1))
	e.send(good, good)
	e.await("the consumer to count a failure of a handler that takes longer than TIMEOUT_SECONDS", func() bool {
		return e.countFailures() > 0
	})
	e.payments.acceptAll()
}

func checkUnavailableService(e *env) {
	const refusals = 14 // after the restart, more remain than the ten attempts of an event
	first := e.start()
	e.payments.setRule(func(c call) int {
		switch {
		case c.order == 1 && c.attempt <= refusals:
			return http.StatusServiceUnavailable
		case c.order == 1 && c.attempt == refusals+1:
			return http.StatusInternalServerError
		}
		return http.StatusOK
	})
	e.send(good, good, other, good)
	e.await("the consumer to record with outbox.retry_when_available that the event waits", func() bool {
		if e.countFailures() > 0 {
			e.t.Fatal("The consumer has counted a failure, although the payment service has answered 503.")
		}
		return e.count("select count(*) from outbox.inbox_failures where consumer = 'billing' and waiting_since is not null") > 0
	})
	first.signal(syscall.SIGTERM)
	e.awaitStop(first)
	e.start()
	e.await("the consumer to try again as soon as outbox.retry_when_available says", func() bool {
		e.exec("update outbox.inbox_failures set waiting_since = now() where waiting_since is not null") // keeps the delays short
		return len(e.payments.calls(ofOrder(1))) > refusals
	})
	e.awaitInvoices()
	if n := e.countFailures(); n != 1 {
		e.t.Errorf("The consumer counted %d failures for %d answers 503 and one answer 500. It has to count one.", n, refusals)
	}
}

// The test kills each process that calls the payment service for the deadly order. The good order is answered only if it
// runs without the deadly one.
func checkDeadlyEvent(e *env) {
	const deadlyOrder, maxProcesses = 2, 10
	p := e.start()
	e.payments.answerIf(hold, anyCall)
	e.send(other, deadly, good)
	isRunning := func(c call) bool { return c.isHeld && c.process == p.number }
	e.await("the consumer to handle two keys at once", func() bool { return len(e.payments.calls(isRunning)) == 2 })
	id := e.eventID(deadlyOrder)
	for isGivenUp := false; !isGivenUp; {
		if len(e.payments.calls(isRunning)) < 2 {
			time.Sleep(settleTime)
		}
		if slices.ContainsFunc(e.payments.calls(isRunning), ofOrder(deadlyOrder)) {
			if p.number == maxProcesses {
				e.t.Fatalf("An event has killed %d processes, and is still not given up.", maxProcesses)
			}
			p.kill()
			p = e.launch()
		} else {
			e.payments.answerIf(hold, ofOrder(deadlyOrder))
		}
		e.await("the consumer to call its handler, or to give up the event that kills it", func() bool {
			_, isGivenUp = e.deadLetters[id]
			return isGivenUp || len(e.payments.calls(isRunning)) > 0
		})
	}
	e.payments.acceptAll()
}
