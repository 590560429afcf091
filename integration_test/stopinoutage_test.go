package integration_test

import (
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// unhurried settings, and this parameter of an AMQP URL, let nothing but the grace end a relay's wait for a silent server within a
// minute and a half.
var unhurried = []string{"--batch-size=100", "--confirm-timeout=10m", "--lease=20m"}

// shortGrace saves time where nothing can be written. The default leaves a busy machine five seconds to write the outcomes.
const shortGrace = "--grace=3s"

const slowHeartbeat = "?heartbeat=60"

// stopsSoon stops an unhurried relay, and wants its grace to have ended it.
func (p *process) stopsSoon() {
	p.tb.Helper()
	began := time.Now()
	p.stop()
	if took := time.Since(began); took > time.Minute {
		p.tb.Errorf("took %s to end, with a grace of 20 s at most", took)
	}
}

// Asked to stop while a server is away, the relay ends with 0 within its grace and hands back what it has, if the database is
// there to be told.
//
//test:slow waits for the end of several grace periods
func TestStopInAnOutage(t *testing.T) {
	t.Parallel()
	type proxy = *stacktest.Proxy
	for name, test := range map[string]struct {
		strike     func(t *testing.T, database, broker proxy)
		unwritable bool
	}{
		"broker away":    {strike: func(_ *testing.T, _, broker proxy) { broker.Cut() }},
		"broker stalled": {strike: func(_ *testing.T, _, broker proxy) { broker.Stall() }},
		"while it connects to the broker": {strike: func(t *testing.T, _, broker proxy) {
			broker.Cut()
			accepted := broker.Accepted()
			broker.Resume(t)
			broker.Stall()
			stacktest.Eventually(t, "it tries", func() bool { return broker.Accepted() > accepted })
		}},
		"database away":    {strike: func(_ *testing.T, database, _ proxy) { database.Cut() }, unwritable: true},
		"database stalled": {strike: func(_ *testing.T, database, _ proxy) { database.Stall() }, unwritable: true},
		"both away":        {strike: func(_ *testing.T, database, broker proxy) { database.Cut(); broker.Cut() }, unwritable: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			database, broker := stacktest.NewProxy(t, o.databaseURL), stacktest.NewProxy(t, o.amqpURL)
			c := o.consume()
			l := newLedger()
			flags := unhurried
			if test.unwritable {
				flags = append(flags, shortGrace)
			}
			relay := o.via(database.URL, broker.URL+slowHeartbeat).relay(flags...).ready()
			o.stopIn(l, c, relay, func() { test.strike(t, database, broker) }, test.unwritable)
			next := o.relay(hasty...).ready()
			o.reconcile(l, c)
			o.noAttemptSpent()
			next.stop()
		})
	}
}

// What the API has asked of a database that froze must not hold up the end.
func TestStopInAnOutageThatTheAPIWaitsFor(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	database := stacktest.NewProxy(t, o.databaseURL)
	relay := o.via(database.URL, o.amqpURL).relay(append(unhurried, shortGrace)...).ready()
	if status, said := relay.answer("/api/status"); status != 200 {
		t.Errorf("%d %s; want 200", status, said)
	}
	database.Stall()
	if status, said := relay.get("/api/status"); status != 0 {
		t.Errorf("%d %s; want no answer", status, said)
	}
	relay.stopsSoon()
}

//test:slow starts a RabbitMQ of its own
func TestStopInAnAlarm(t *testing.T) {
	t.Parallel()
	servers := stacktest.StartServers(t, stack.Options{NoPostgres: true})
	o := newOutbox(t)
	o = o.via(o.databaseURL, servers.AMQPURL+slowHeartbeat)
	c := o.consume()
	l := newLedger()
	relay := o.relay(unhurried...).ready()
	o.stopIn(l, c, relay, func() {
		must(t, servers.SetMemoryAlarm(t.Context(), true))
		o.insert(l, "in the alarm", 1000) // it shows only to who publishes
		relay.notReady("broker")
	}, false)
	must(t, servers.SetMemoryAlarm(t.Context(), false))
	next := o.relay(hasty...).ready()
	o.reconcile(l, c)
	o.noAttemptSpent()
	next.stop()
}

// stopIn stops a relay in the midst of a burst, when something has struck.
func (o *outbox) stopIn(l *ledger, c *consumer, relay *process, strike func(), unwritable bool) {
	o.tb.Helper()
	o.inABurst(l, c, "burst", 3000)
	strike()
	relay.stopsSoon()
	if !unwritable {
		o.nothingClaimed()
	}
}
