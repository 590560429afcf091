package integration_test

import (
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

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

			dead := o.stuck(l, 50, "--lease=20s", "--confirm-timeout=19s")
			dead.kill()
			leasesEnd := o.localTime("select max(claim_expires_at) from " + o.events)
			other := o.relay(noScan, "--lease=20s", "--confirm-timeout=19s").asleep(o)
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
