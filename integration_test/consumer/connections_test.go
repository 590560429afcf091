package consumer_test

import (
	"slices"
	"syscall"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// outageDuration is how long a fault lasts. No check depends on what the consumer gets done in this time.
const outageDuration = 3 * time.Second

func checkEndedSession(e *env) {
	e.start()
	e.holdHandler(manyAround(held)...)
	e.exec("select pg_terminate_backend(pid) from pg_stat_activity where usename = 'billing' and datname = current_database()")
	e.releaseHandler()
}

func checkDatabaseOutage(e *env) {
	p := e.start()
	e.holdHandler(manyAround(held)...)
	p.databaseProxy.Cut()
	e.releaseHandler()
	time.Sleep(outageDuration)
	p.databaseProxy.Resume(e.t)
	e.awaitInvoices()
	// One failure is allowed, because the consumer can't know whether the event has caused the loss of the connection.
	if n := e.countFailures(); n > 1 {
		e.t.Errorf("The consumer counted %d failures of one event during the outage. So a longer outage would make it give up good events.", n)
	}
}

// The consumer can connect again at once, and so gets the messages again while its first handler still runs.
func checkCutBrokerConnection(e *env) {
	p := e.start()
	e.holdHandler(manyAround(held)...)
	p.brokerProxy.Cut()
	p.brokerProxy.Resume(e.t)
	time.Sleep(outageDuration)
	e.releaseHandler()
}

// The handler ends during the outage, so the consumer can commit, but can't acknowledge.
func checkBrokerOutage(e *env) {
	p := e.start()
	e.holdHandler(manyAround(held)...)
	p.brokerProxy.Cut()
	e.releaseHandler()
	time.Sleep(outageDuration)
	p.brokerProxy.Resume(e.t)
}

// The first silence begins within a transaction, whose inbox row blocks the next attempt until PostgreSQL ends it.
func checkSilentDatabase(e *env) {
	p := e.start("TIMEOUT_SECONDS=3")
	e.payments.answerIf(hold, anyCall)
	e.send(good, good)
	e.await("the consumer to call its handler", func() bool { return len(e.payments.calls(anyCall)) > 0 })
	before := p.output.String()
	p.databaseProxy.StallOpen()
	e.payments.acceptAll()
	e.await("a line in the log after PostgreSQL has gone silent", func() bool { return p.output.String() != before })
	e.awaitInvoices()

	p.databaseProxy.Stall() // new connections, too
	e.send(good, good)
	time.Sleep(settleTime) // so that the signal arrives while the consumer waits for PostgreSQL
	p.signal(syscall.SIGTERM)
	e.awaitStop(p)
	e.start()
}

func checkSilentBroker(e *env) {
	e.useVhost(stacktest.NewVhost(e.t))
	e.amqpURL += "?heartbeat=3"
	p := e.start()
	e.holdHandler(good, held, good, other)
	p.brokerProxy.StallOpen()
	e.releaseHandler()
	e.send(good, good, other)
}

// pgbouncer resets the session after each transaction, so that a consumer that relies on it fails each time.
func checkPooler(e *env) {
	e.requireProgram("pgbouncer in PATH", "pgbouncer", "--version")
	pooler, err := stack.StartPgbouncer(e.t.Context(), e.loginURL, "server_reset_query_always = 1", "server_round_robin = 1")
	must(e.t, err)
	e.t.Cleanup(func() { must(e.t, pooler.Close()) })
	e.loginURL = pooler.URL
	p := e.start()
	e.send(slices.Repeat([]kind{spread}, 80)...)
	e.await("an invoice for each order", func() bool {
		if e.countFailures() > 0 || p.hasLogged("prepared statement") {
			e.t.Fatal("Statements fail behind pgbouncer in transaction mode.")
		}
		return e.count("select count(*) from invoices") >= 80
	})
}
