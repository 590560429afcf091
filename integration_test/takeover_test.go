package integration_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// longLease puts the end of leases beyond the end of the test.
var longLease = []string{noScan, "--lease=2h", "--confirm-timeout=1h"}

// faultyOwner is an owner with its connections to both servers.
type faultyOwner struct {
	*process
	database, broker *stacktest.Proxy
}

// ownerFaults are the ways in which an owner fails.
var ownerFaults = map[string]func(faultyOwner){
	"killed":                  func(o faultyOwner) { o.kill() },
	"frozen":                  func(o faultyOwner) { o.signal(syscall.SIGSTOP) },
	"cut off from PostgreSQL": func(o faultyOwner) { o.database.Cut() },
	"PostgreSQL is silent":    func(o faultyOwner) { o.database.Stall() },
	"cut off from RabbitMQ":   func(o faultyOwner) { o.broker.Cut() },
	"RabbitMQ is silent":      func(o faultyOwner) { o.broker.Stall() },
}

// The owner fails while events flow. Neither a scan nor the end of a lease helps. When it has recovered, it can own the outbox again.
func TestStandbyReplacesAFailedOwner(t *testing.T) {
	t.Parallel()
	for name, fault := range ownerFaults {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			c, l := o.consume(), newLedger()
			owner := faultyOwner{database: stacktest.NewProxy(t, o.databaseURL), broker: stacktest.NewProxy(t, o.amqpURL)}
			owner.process = o.via(owner.database.URL, owner.broker.URL).relay(longLease...).ready().owns()
			standby := o.relay(longLease...).standsBy()
			stop := o.stream(l, 1, 50*time.Millisecond)
			o.eventually("events flow", func() bool { return c.events() > 30 })
			fault(owner)
			standby.owns()
			if !strings.Contains(name, "RabbitMQ") { // without RabbitMQ the owner gives the outbox up
				standby.says(ownerHasFailed, `"level":"WARN"`)
			}
			stop()
			o.reconcile(l, c)

			if name != "killed" {
				owner.signal(syscall.SIGCONT)
				owner.database.Resume(t)
				owner.broker.Resume(t)
				standby.stop()
				owner.ready()
			}
			o.insert(l, "later", 10)
			o.reconcile(l, c)
			o.noAttemptSpent()
		})
	}
}

// The next heartbeat of an idle owner is due only after its next scan. One notification must be enough to replace it.
func TestOneEventReplacesADeadIdleOwner(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c, l := o.consume(), newLedger()
	owner, standby := o.ownerAndStandby(longLease...)
	o.waitUntilRelaysAreIdle()
	owner.kill()
	o.insert(l, "one", 1)
	standby.owns()
	o.reconcile(l, c)
}

// The owner dies while it waits for confirms, and no other event is written.
func TestEventsInFlightAreTakenOverWithoutANotification(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c, l := o.consume(), newLedger()
	owner := o.stuck(l, 20, longLease...)
	standby := o.relay(longLease...).standsBy()
	owner.kill()
	standby.owns()
	o.reconcile(l, c)
	o.noAttemptSpent()
	standby.stop()
}

// The owner can still write its heartbeat, but can't claim.
//
//test:slow the owner may fail for half a minute
func TestStandbyReplacesAnOwnerThatHasLostAPrivilege(t *testing.T) {
	t.Parallel()
	o := newOutboxWithOwnServer(t, "outbox") // because roles belong to the whole server
	o.migrate()
	c, l := o.consume(), newLedger()
	o.exec(`create role limited login; grant usage on schema outbox to limited;
		grant all on all tables in schema outbox to limited; grant all on all sequences in schema outbox to limited`)
	owner := o.via(strings.Replace(o.databaseURL, "//postgres:", "//limited:", 1), o.amqpURL).relay(longLease...).ready().owns()
	standby := o.relay(longLease...).standsBy()
	o.exec("revoke update on outbox.events from limited")
	o.insert(l, "test", 10)
	o.reconcile(l, c)
	o.noAttemptSpent()
	owner.stop()
	standby.stop()
}

//test:slow needs PgBouncer
func TestTakeoverBehindAPooler(t *testing.T) {
	t.Parallel()
	for name, listenURL := range map[string]func(*outbox) string{
		"with notifications": func(o *outbox) string { return o.databaseURL },
		"without":            func(*outbox) string { return throughPooler },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			o.replaceOwners(o.behindPooler(listenURL(o)), "--scan-interval=1s")
		})
	}
}

//test:slow waits for several scan intervals
func TestTakeoverWithoutNotifications(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.replaceOwners(o, "--wake=none", "--scan-interval=1s")
}

func TestOrderHoldsThroughTakeovers(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.replaceOwners(o)
}

// replaceOwners kills, freezes and stops one owner after another, while events with ordering keys flow. A frozen owner wakes when the next one
// is at work. No event may be lost, spend an attempt, or arrive before an earlier one of its key. The relays get the URLs of way.
func (o *outbox) replaceOwners(way *outbox, flags ...string) {
	const keys = 5
	flags = slices.Concat(longLease, flags)
	c, l := o.consume(), newLedger()
	writing, stop := context.WithCancel(o.tb.Context())
	defer stop()
	wait := o.writers(l, 1, func(ctx context.Context, w *writer) error {
		for tick := time.Tick(100 * time.Millisecond); writing.Err() == nil; <-tick {
			if l.count()-c.events() > 40*keys { // a busy machine would never catch up
				continue
			}
			rows, _ := w.conn.Query(ctx, `insert into outbox.events (aggregate_type, aggregate_id, event_type, ordering_key, payload)
				select 'test', 'a', 'ordered', number % $2, json_build_object('number', number) from unnest($1::int[]) number
				returning id, (payload->>'number')::int, available_at`, l.reserve(4*keys), keys)
			if err := l.addRows(rows); err != nil {
				return err
			}
		}
		return nil
	})
	flows := func() {
		written := l.count()
		o.eventually("events flow", func() bool { return c.events() > written+rand.IntN(100) })
	}
	owner := way.relay(flags...).owns()
	for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP, syscall.SIGTERM, syscall.SIGSTOP, syscall.SIGKILL} {
		standby := way.relay(flags...)
		standby.seesOwner()
		flows()
		o.tb.Log("the owner gets the signal:", signal)
		owner.signal(signal)
		standby.owns()
		if signal == syscall.SIGSTOP {
			owner.signal(syscall.SIGCONT)
			flows()
			owner.stop()
		}
		owner = standby
	}
	stop()
	wait()
	o.reconcile(l, c)
	o.noAttemptSpent()

	c.mu.Lock()
	defer c.mu.Unlock()
	arrivals := map[int]time.Time{}
	for _, deliveries := range c.deliveries {
		arrivals[deliveries[0].number] = deliveries[0].at
	}
	for number, at := range arrivals {
		if at.Before(arrivals[number-keys]) {
			o.tb.Errorf("event %d has overtaken event %d with the same key", number, number-keys)
		}
	}
}

// No event is written, and the heartbeat is valid for an hour. So the standby takes over only if the owner gives up the outbox, and tells it.
func TestIdleOwnerThatStopsHandsOver(t *testing.T) {
	t.Parallel()
	const handOverTimeout = 2 * time.Second // after which a relay that stops leaves the outbox as it is
	o := newOutbox(t)
	owner, standby := o.ownerAndStandby(longLease...)
	o.waitUntilRelaysAreIdle()
	began := time.Now()
	owner.stop()
	if took := time.Since(began); took >= handOverTimeout {
		t.Logf("the owner took %s to stop, so it may have had no time to hand over", took)
		o.insert(newLedger(), "wakes the standby", 1)
	}
	standby.owns()
}

// Both relays lose all their sessions, and one does not come back.
//
//test:slow restarts PostgreSQL
func TestTakeoverAfterARestartCostsNoAttempt(t *testing.T) {
	t.Parallel()
	servers := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true})
	o := newOutboxAt(t, servers.DatabaseURL, "outbox")
	o.migrate()
	c, l := o.consume(), newLedger()
	for _, otherRunsBefore := range []bool{true, false} {
		late := o.stuck(l, 20, longLease...)
		var other *process
		if otherRunsBefore {
			other = o.relay(longLease...).ready()
		}
		late.signal(syscall.SIGSTOP)
		must(t, servers.Postgres.Stop(t.Context()))
		must(t, servers.Postgres.Start(t.Context()))
		o.pool.Reset()
		if !otherRunsBefore {
			other = o.relay(longLease...)
		}
		o.reconcile(l, c)
		o.noAttemptSpent()
		late.kill()
		other.stop()
	}
}

// A relay's clock can't be set apart from the machine's, but the database's can: to the relay this is the same as if its
// own were a day off. Any time of the relay's own that found its way into the table would show: owners that are replaced at once or
// never, scheduled events that come a day early or late, a lag of a day.
//
//test:slow needs libfaketime
func TestTakeoversAndSchedulesGoByTheDatabasesClock(t *testing.T) {
	t.Parallel()
	for _, ahead := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
		t.Run(ahead.String(), func(t *testing.T) {
			t.Parallel()
			server := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true, ClockOffset: ahead})
			o := newOutboxAt(t, server.DatabaseURL, "outbox")
			o.migrate()
			var now time.Time
			must(t, o.pool.QueryRow(t.Context(), "select now()").Scan(&now))
			if time.Since(now).Abs() < time.Hour {
				t.Fatalf("the database's clock is the machine's: %s", now)
			}
			c := o.consume()
			l := newLedger()

			owner := o.stuck(l, 50, longLease...)
			if due := time.Until(o.heartbeat()); due.Abs() > 12*time.Hour {
				t.Errorf("the next heartbeat is due in %s", due)
			}
			owner.signal(syscall.SIGSTOP)
			other := o.relay(longLease...).ready().owns()
			o.reconcile(l, c)
			o.insertDue(l, "scheduled", 1, "now() + interval '1 second'")
			due := o.localTime("select max(available_at) from " + o.events + " where event_type = 'scheduled'")
			if duplicates := o.reconcile(l, c); duplicates != 0 {
				t.Errorf("%d events came twice", duplicates)
			}
			for _, deliveries := range c.deliveries {
				if early := due.Sub(deliveries[0].at); deliveries[0].number == l.count() && early > 10*time.Millisecond {
					t.Errorf("the scheduled event came %s before its time", early)
				}
			}
			if lag := other.metric("outbox_delivery_lag_seconds_sum"); lag < 0 || lag > (12*time.Hour).Seconds() {
				t.Errorf("the lags add up to %v s, as if one were measured with two clocks", lag)
			}
			other.stop()
		})
	}
}

// localTime converts a time of the database's clock to this machine's clock. The result may be too early by the duration of the query.
func (o *outbox) localTime(sql string) time.Time {
	o.tb.Helper()
	began := time.Now()
	var at, now time.Time
	if err := o.pool.QueryRow(o.tb.Context(), "select ("+sql+"), clock_timestamp()").Scan(&at, &now); err != nil {
		o.tb.Fatal(err)
	}
	return began.Add(at.Sub(now))
}
