package dispatch

import (
	"context"
	"log/slog"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// checksAfterClaims is the number of checks that have to find no claim before the takeover job rests. A single one may fall between two
// claims of another relay.
const checksAfterClaims = 3

// takeoverJob returns the job that takes over events that no relay works on. It rests until a poll shows that events may be claimed.
// Then it checks the claims once a second, until there are none.
func (r *Relay) takeoverJob() periodic.Job {
	// An outage may have ended just before this relay started, so the others get the time for one renewal.
	guard := takeoverGuard{lease: r.opts.Lease, lastWriteAt: time.Now(), recoveredAt: time.Now().Add(-r.renewInterval())}
	interval := min(time.Second, r.renewInterval())
	var failureLog throttle.Throttle
	checksLeft, hasFailed := 0, false
	return periodic.Job{Run: func(ctx context.Context) time.Duration {
		if checksLeft == 0 {
			select { // not Job.Wake, with which each poll would end the wait between two checks
			case <-ctx.Done():
			case <-r.mayHaveClaims:
			}
			checksLeft = 1
			return interval / 2 // so that the check does not compete with the events of that poll
		}
		result, err := r.table.Leases.TakeOver(ctx, guard.isAllowed())
		r.recordTakeover(ctx, result.Events)
		if err != nil {
			level := slog.LevelDebug
			if hasFailed && ctx.Err() == nil && r.outage.err() == nil && failureLog.Allow() { // a single failure is no reason to warn
				level = slog.LevelWarn
			}
			r.opts.Logger.Log(ctx, level, "can't take over events", "error", err)
			hasFailed = true
			return interval / 2
		}
		guard.recordWrite()
		checksLeft, hasFailed = checksLeft-1, false
		if result.MustClaim {
			r.requestPoll()
		}
		if result.HasClaims || result.HasSkipped {
			checksLeft = checksAfterClaims
		}
		if result.HasAbsent || checksLeft == 0 {
			return interval / 2
		}
		return interval
	}}
}

// recordTakeover logs and counts events that were taken over, and has them claimed.
func (r *Relay) recordTakeover(ctx context.Context, events []scanner.TakenEvent) {
	if len(events) == 0 {
		return
	}
	r.requestPoll()
	signal(r.sweepNow) // releases of held events may have been lost, too
	handedBack := 0
	for _, e := range events {
		if e.Status == event.Pending {
			handedBack++
		}
		if e.Status == event.Dead {
			r.opts.Metrics.Dead.WithLabelValues("lease_expired").Inc()
			r.eventLog.CountEvents(slog.LevelError, "event is DEAD, will not be retried", "lease_expired", 1, "event_id", e.ID, "event_type", e.Type,
				"aggregate_id", e.AggregateID, "attempt", e.Attempts, "outcome", "lease_expired", "error", "its relay died or was stopped at every attempt")
		}
	}
	if handedBack > 0 {
		r.eventLog.CountEvents(slog.LevelInfo, "events handed back, no attempt spent", "", handedBack)
	}
	r.eventLog.Flush()
	if handedBack < len(events) {
		r.opts.Logger.Warn("took over events: their relay died or was stopped", "events", len(events)-handedBack)
	}
	r.notifyOtherRelays(ctx) // because this relay may be unable to publish now
}

// takeoverGuard decides whether the relay may take over events whose lease has expired. Usually an expired lease means that its relay has
// died. But while the database is down or read-only, living relays can't renew their leases either. So after an outage takeoverGuard
// forbids such takeovers for half a lease. In that time each living relay renews its leases, because it does so every quarter of the lease.
// The same happens if only this relay could not reach the database, because a relay does not know whether the others could. And it
// happens if the relay was idle for so long that it may have missed an outage.
type takeoverGuard struct {
	lease time.Duration

	lastWriteAt time.Time // time of the last successful write; zero if there was none yet
	recoveredAt time.Time // time of the first successful write after the last outage; zero if there was no outage
}

// recordWrite records that the database accepts writes. A successful read is not enough, because a read-only database answers, too.
func (g *takeoverGuard) recordWrite() {
	now := time.Now()
	if g.isDownAt(now) {
		g.recoveredAt = now
	}
	g.lastWriteAt = now
}

// isDownAt reports whether the last successful write was more than half a lease before now. After such an outage the leases of living
// relays may have expired: a relay may have renewed its lease a quarter of the lease before the outage, and renews it again up to a quarter
// after the outage.
func (g *takeoverGuard) isDownAt(now time.Time) bool {
	return !g.lastWriteAt.IsZero() && now.Sub(g.lastWriteAt) > g.lease/2
}

// isAllowed reports whether the relay may now take over events whose lease has expired.
func (g *takeoverGuard) isAllowed() bool {
	now := time.Now()
	return !g.isDownAt(now) && now.Sub(g.recoveredAt) >= g.lease/2
}
