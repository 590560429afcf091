package integration_test

import (
	"context"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// A busy machine can stall a relay for seconds, and then a standby is right to replace it. So no test on real servers expects that an owner
// keeps its outbox, or that a takeover happens within some time. The tests of dispatcher/ assert both, with a simulated clock.

// What a relay logs about the ownership of its outbox.
const (
	ownsOutbox   = "this relay owns the outbox"
	standingBy   = "standing by: another relay owns the outbox"
	gaveUpOutbox = "this relay has given up the outbox"
	lostOutbox   = "this relay has lost the outbox"

	ownerHasFailed = "the owner of the outbox has failed: this relay takes over"
)

// owns waits until the relay owns the outbox.
func (p *process) owns() *process {
	p.tb.Helper()
	stacktest.Eventually(p.tb, "the relay owns the outbox", func() bool { return p.metric("outbox_owner") == 1 })
	return p
}

// seesOwner waits until a new relay has looked who owns the outbox.
func (p *process) seesOwner() {
	p.tb.Helper()
	stacktest.Eventually(p.tb, "the relay has seen the owner", func() bool { return p.timesLogged(standingBy)+p.timesLogged(ownsOutbox) > 0 })
}

// standsBy waits until a new relay is ready to replace the owner. If the owner was stalled, it may have done so already.
func (p *process) standsBy() *process {
	p.tb.Helper()
	p.seesOwner()
	return p.ready()
}

// timesLogged returns the number of lines with this message.
func (p *process) timesLogged(message string) int {
	return strings.Count(p.log.String(), `"msg":"`+message+`"`)
}

// ownerAndStandby starts two relays.
func (o *outbox) ownerAndStandby(flags ...string) (owner, standby *process) {
	o.tb.Helper()
	return o.relay(flags...).ready().owns(), o.relay(flags...).standsBy()
}

// wantRepeatsOnlyOfTakeovers checks that each takeover has repeated at most inFlight events, and that nothing else has repeated any. The
// relays must have ended, so that their logs are complete.
func (o *outbox) wantRepeatsOnlyOfTakeovers(repeats, inFlight int, relays ...*process) {
	o.tb.Helper()
	takeovers := 0
	for _, p := range relays {
		for _, l := range p.lines(0) {
			if l.Msg == ownsOutbox && !strings.Contains(l.text, `"previous_owner":"none"`) {
				takeovers++
			}
		}
	}
	if repeats > takeovers*inFlight {
		o.tb.Errorf("%d events came twice, after %d takeovers with at most %d events in flight", repeats, takeovers, inFlight)
	}
}

// heartbeat returns when the owner's next heartbeat is due.
func (o *outbox) heartbeat() time.Time {
	o.tb.Helper()
	return o.localTime("select to_timestamp(last_value / 1000.0) from outbox.heartbeat")
}

// waitUntilRelaysAreIdle waits until the owner writes no more heartbeats, and the standbys no longer look for one. It needs relays with
// noScan, whose last heartbeat is then valid for an hour.
func (o *outbox) waitUntilRelaysAreIdle() {
	o.tb.Helper()
	const recentSessions = `select count(*) from pg_stat_activity
		where datname = current_database() and application_name like 'outbox-relay %' and state_change > clock_timestamp() - interval '1 s'`
	o.eventually("the relays are idle", func() bool { return time.Until(o.heartbeat()) > 30*time.Minute && o.count(recentSessions) == 0 })
}

func TestOneRelayWorksAndTheOthersStandBy(t *testing.T) {
	t.Parallel()
	const inFlight = 4 * 50
	o := newOutbox(t)
	c := o.consume()
	l := newLedger()
	var relays []*process
	for range 3 {
		relays = append(relays, o.relay("--batch-size=50", noScan))
	}
	for _, r := range relays {
		r.standsBy()
	}
	o.writers(l, 8, func(ctx context.Context, w *writer) error {
		for range 25 {
			err := w.write(ctx, transaction{events: 1 + rand.IntN(9), business: lasting(rand.N(2 * time.Millisecond)), rollback: rand.IntN(10) == 0})
			if err != nil {
				return err
			}
		}
		return nil
	})()
	repeats := o.reconcile(l, c)
	o.eventually("the relays have counted all events", func() bool {
		published := 0.0
		for _, r := range relays {
			published += r.metric("outbox_published_total")
		}
		return published >= float64(l.count())
	})
	for _, r := range relays {
		if r.metric("outbox_claim_seconds_count") > 0 {
			r.says(ownsOutbox)
		}
		r.kill()
	}
	o.wantRepeatsOnlyOfTakeovers(repeats, inFlight, relays...)
}

// A statement of the owner waits in the server, with its locks. Standbys must see heartbeats meanwhile.
func TestHeartbeatsGoOnDuringASlowStatement(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c, l := o.consume(), newLedger()
	relay := o.relay(longLease...).ready().owns()
	for _, status := range []string{"PUBLISHING", "PUBLISHED"} { // a claim, and a mark
		held := o.holdUpdatesTo(status)
		o.insert(l, "slow", 1)
		held.await()
		o.insert(l, "behind it", 1)
		for range 3 {
			const heartbeat = "select last_value from outbox.heartbeat"
			last := o.count(heartbeat)
			o.eventually("another heartbeat", func() bool { return o.count(heartbeat) != last })
		}
		held.release()
		if repeats := o.reconcile(l, c); repeats != 0 {
			t.Errorf("%d events came twice", repeats)
		}
		o.exec("drop function wait cascade")
	}
	relay.stop()
}

// Any login can take any advisory lock. This one takes all that the project uses. That may delay events until the scan, but stops nothing.
func TestAdvisoryLocksStopNoRelay(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c, l := o.consume(), newLedger()
	intruder := o.connect()
	_, err := intruder.Exec(t.Context(), `select pg_advisory_lock(hashtextextended('outbox', 1)),
		pg_advisory_lock(x'6f757463'::int, 'outbox.commits'::regclass::oid::int), pg_advisory_lock((x'6f75746e'::bigint << 32) + n)
		from generate_series(0, 3) n`)
	must(t, err)
	owner, standby := o.ownerAndStandby("--scan-interval=500ms")
	o.insert(l, "first", 10)
	o.reconcile(l, c)
	o.eventually("the relays hold no advisory lock that a login could take first", func() bool {
		return o.count(`select count(*) from pg_locks join pg_stat_activity using (pid)
			where locktype = 'advisory' and datname = current_database() and pid <> $1`, intruder.PgConn().PID()) == 0
	})
	owner.kill()
	o.insert(l, "second", 10)
	o.reconcile(l, c)
	standby.stop()
}
