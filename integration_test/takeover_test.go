package integration_test

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// longLease puts the end of leases beyond the end of the test.
var longLease = []string{noScan, "--lease=2h", "--confirm-timeout=1h"}

// wantAttempts checks the attempts of all events of a type.
func (o *outbox) wantAttempts(eventType string, attempts int) {
	o.tb.Helper()
	if n := o.count("select count(*) from "+o.events+" where event_type = $1 and (attempts <> $2 or lease_expiries <> $2 - 1)", eventType, attempts); n > 0 {
		o.tb.Errorf("%d events of the type %s have not had %d attempts", n, eventType, attempts)
	}
}

// awaitTakeover returns when a relay has taken over an event of a relay that does not exist. By then it would also have taken those of any other
// relay that it believes to be dead.
func (o *outbox) awaitTakeover(meanwhile func()) {
	o.tb.Helper()
	o.exec("insert into " + o.events + ` (aggregate_type, aggregate_id, event_type, payload, status, attempts, lease_expiries, claim_id, claimed_by,
		claim_expires_at) values ('test', 'a', 'orphan', '{}', 'PUBLISHING', 1000, 1, gen_random_uuid(), 1, 'infinity')`)
	o.eventually("the orphan is taken over", func() bool {
		meanwhile()
		return o.count("with d as (delete from "+o.events+" where event_type = 'orphan' and status = 'DEAD' returning id) select count(*) from d") == 1
	})
}

func TestTakeoverAfterAKillButNotAfterALostListener(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c, l := o.consume(), newLedger()
	first := o.stuck(l, 20, longLease...)
	listener := "select count(pg_terminate_backend(pid)) from pg_stat_activity where " + isListener + " and application_name like '%/' || $1::int"
	other := o.relay(longLease...).ready()
	for cuts := 0; cuts < 5; {
		o.awaitTakeover(func() { cuts += o.count(listener, first.cmd.Process.Pid) })
	}
	if n := o.count("select count(*) from " + o.events + " where status = 'PUBLISHING' and timeline is null"); n != 20 {
		t.Errorf("a relay that has lost only its listener has kept %d of 20 events", n)
	}
	first.kill()
	if repeats := o.reconcile(l, c); repeats != 0 {
		t.Errorf("%d events came twice", repeats)
	}
	o.wantAttempts("stuck", 2)
	other.stop()
}

//test:slow needs PgBouncer
func TestTakeoverBehindAPooler(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c, l := o.consume(), newLedger()
	behind := o.behindPooler(o.databaseURL)
	behind.stuck(l, 20, longLease...).kill()
	next := behind.relay(longLease...)
	o.reconcile(l, c)
	o.wantAttempts("stuck", 2)
	next.stop()
}

// Behind a pooler only the listener holds the presence lock.
//
//test:slow needs PgBouncer
func TestLostListenerBehindAPoolerIsNoDeath(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	direct := stacktest.NewProxy(t, o.databaseURL)
	o.behindPooler(direct.URL).stuck(newLedger(), 20, longLease...)
	direct.Cut()
	o.eventually("the claims say that their relay has no lock", func() bool {
		return o.count("select count(*) from "+o.events+" where claimed_by < 0") == 20
	})
	o.relay(longLease...).ready()
	o.awaitTakeover(func() {})
	o.wantAttempts("stuck", 1)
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
		o.wantAttempts("stuck", 1)
		late.kill()
		other.stop()
	}
}

// A trigger undoes the first mark, as a fail-over may.
func TestRelayRepairsItsLostMark(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c, l := o.consume(), newLedger()
	o.exec(`create function forget() returns trigger language plpgsql as $$ begin return old; end $$`)
	o.exec(`create trigger forget before update on ` + o.events + ` for each row when (new.status = 'PUBLISHED' and old.timeline is null)
		execute function forget()`)
	relay := o.relay(longLease...).ready()
	o.insert(l, "forgotten", 20)
	o.eventually("each comes twice", func() bool { return c.messages() >= 40 })
	if repeats := o.reconcile(l, c); repeats != 20 {
		t.Errorf("%d repeats, want 20", repeats)
	}
	o.wantAttempts("forgotten", 1)
	relay.stop()
	if strings.Contains(relay.log.String(), "died") {
		t.Error("the log says that a relay has died")
	}
}

// A relay's clock can't be set apart from the machine's, but the database's can: to the relay this is the same as if its
// own were a day off. Any time of the relay's own that found its way into the table would show: leases that end at once or
// never, scheduled events that come a day early or late, a lag of a day.
//
//test:slow needs libfaketime
func TestLeasesAndSchedulesGoByTheDatabasesClock(t *testing.T) {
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

			frozen := o.stuck(l, 50, "--lease=20s", "--confirm-timeout=19s")
			frozen.signal(syscall.SIGSTOP)
			leasesEnd := o.localTime("select max(claim_expires_at) from " + o.events)
			other := o.relay(noScan, "--lease=20s", "--confirm-timeout=19s").ready()
			o.insertDue(l, "scheduled", 1, "now() + interval '1 second'")
			due := o.localTime("select max(available_at) from " + o.events + " where event_type = 'scheduled'")
			if duplicates := o.reconcile(l, c); duplicates != 0 {
				t.Errorf("%d events came twice", duplicates)
			}
			taken := 0
			for id, deliveries := range c.deliveries {
				d, earliest := deliveries[0], due
				if d.attempt == 2 {
					taken++
					earliest = leasesEnd
				}
				if early := earliest.Sub(d.at); early > 10*time.Millisecond {
					t.Errorf("event %s, attempt %d, came %s before its time", id, d.attempt, early)
				}
			}
			if taken != 50 {
				t.Errorf("%d events were taken over, want 50", taken)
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
