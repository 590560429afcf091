package consumer_test

import (
	"net/http"
	"slices"
	"time"
)

func checkWorkers(e *env) {
	e.start("WORKERS=6")
	e.payments.answerIf(hold, anyCall)
	e.send(good, good, good, other, other, keyless, keyless, keyless)
	e.await("six handlers at once with WORKERS=6: for three keys, and for three events without a key", func() bool {
		return e.payments.countHeld() >= 6
	})
	e.send(spread, spread, keyless)
	time.Sleep(settleTime)
	if n := e.payments.countHeld(); n > 6 {
		e.t.Errorf("%d handlers run at once with WORKERS=6.", n)
	}
	if len(e.payments.calls(ofOrder(2))) > 0 {
		e.t.Error("Two events with the same ordering key are handled at once.")
	}
	e.payments.acceptAll()
}

// The handler waits in the database, because it would wait only ten seconds for the payment service.
func checkHeldKey(e *env) {
	e.start("TIMEOUT_SECONDS=600")
	e.holdHandler(held)
	beyondDefaultTimeout := time.After(22 * time.Second)
	e.send(slices.Repeat([]kind{good, other}, 20)...)
	e.awaitInvoicesOf(other)
	<-beyondDefaultTimeout
	e.releaseHandler()
	e.awaitInvoices()
	if e.countFailures() > 0 || e.count("select last_value from test.holds") > 1 {
		e.t.Error("The consumer has interrupted a handler long before TIMEOUT_SECONDS=600.")
	}
}

// failingOrders is the number of orders that holdRetries sends.
const failingOrders = 16

func isOfFailingOrder(c call) bool { return c.order <= failingOrders }

// holdRetries sends orders with different keys, and lets each fail. Then it holds their retries, while more become due.
func (e *env) holdRetries() {
	e.t.Helper()
	e.payments.answerIf(http.StatusInternalServerError, isOfFailingOrder)
	e.send(slices.Repeat([]kind{spread}, failingOrders)...)
	e.await("a failure of each event in outbox.inbox_failures", func() bool {
		return e.count("select count(*) from outbox.inbox_failures") == failingOrders
	})
	e.payments.answerIf(hold, isOfFailingOrder)
	e.await("a retry", func() bool { return e.payments.countHeld() > 0 })
	time.Sleep(settleTime)
}

func checkRetriesLeaveWorkers(e *env) {
	e.start("WORKERS=5")
	e.holdRetries()
	if n := e.payments.countHeld(); n > 2 {
		e.t.Fatalf("Retries have taken %d of 5 workers.", n)
	}
	e.send(slices.Repeat([]kind{other}, 20)...)
	e.awaitInvoicesOf(other)
	e.payments.acceptAll()
}

func checkRetriesShareOneWorker(e *env) {
	e.start("WORKERS=1")
	e.holdRetries()
	e.send(other, other, other)
	time.Sleep(settleTime) // so that they reach the consumer
	e.payments.acceptAll()
	e.awaitInvoices()
	// If retries and new events alternate, this is about three.
	retries := e.count(`select count(*) from test.effects
		where kind = 'spread' and position < (select max(position) from test.effects where kind = 'other')`)
	if retries > failingOrders/2 {
		e.t.Errorf("Three new events had to wait for %d retries. Retries have to alternate with new events.", retries)
	}
}

func checkFullPrefetch(e *env) {
	p := e.start("PREFETCH=6")
	e.payments.answerIf(http.StatusServiceUnavailable, ofOrder(1))
	e.send(good, good, good, good, good)
	e.await("a retry", func() bool { return len(e.payments.calls(ofOrder(1))) > 1 })
	if p.hasLogged("the queue waits") {
		e.t.Error(`The consumer has logged "the queue waits", although it has only five messages with PREFETCH=6.`)
	}
	e.send(good, good, other)
	e.await(`a warning with the words "the queue waits" and "prefetch"`, func() bool {
		return p.hasLogged("the queue waits") && p.hasLogged("prefetch")
	})
	e.payments.acceptAll()
}
