package dispatch

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	// refusedInterval is the time between two checks for refused events that have to be retried or logged. An event is refused if PostgreSQL
	// returns an error for its row, although the same statement works for other rows.
	refusedInterval = time.Second
	// reportTimeout is the timeout for saving a report to the database. If the statement takes longer, the connection is probably lost.
	reportTimeout = 15 * time.Second
)

// maintain runs the regular work on the table until ctx is done: it takes over events whose lease has expired, deletes old events, saves
// reports, and retries events that the database refused.
func (r *Relay) maintain(ctx context.Context) {
	expireTicker := time.NewTicker(r.renewInterval())
	defer expireTicker.Stop()
	refusedTicker := time.NewTicker(refusedInterval)
	defer refusedTicker.Stop()
	pruneTimer := time.NewTimer(time.Second)
	defer pruneTimer.Stop()
	reportTimer := time.NewTimer(time.Second)
	defer reportTimer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-expireTicker.C:
			r.expireLeases(ctx)
		case <-refusedTicker.C:
			if r.retryRefused(ctx) {
				reportTimer.Reset(0)
			}
		case <-pruneTimer.C:
			pruneTimer.Reset(r.prune(ctx))
		case <-reportTimer.C:
			reportTimer.Reset(r.saveReport(ctx))
		}
	}
}

// renewInterval returns the time between two renewals of a lease, a quarter of the lease.
func (r *Relay) renewInterval() time.Duration { return max(r.opts.Lease/4, 10*time.Millisecond) }

// keepLeases renews the leases of events in flight at regular intervals, until ctx is done.
func (r *Relay) keepLeases(ctx context.Context) {
	tick := time.NewTicker(r.renewInterval())
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			r.renewLeases(ctx)
		}
	}
}

// renewLeases renews the leases of events in flight. It executes the statement even if there are none, to find out whether the database
// accepts writes.
func (r *Relay) renewLeases(ctx context.Context) {
	const operation = "renewing leases"
	// Skip leases that began after the previous call. That call was a quarter of a lease ago, so the leases that it renewed are not skipped.
	batches := r.window.batchesWithLeaseOlderThan(r.opts.Lease / 8)
	var events []scanner.ClaimedEvent
	for _, b := range batches {
		for i := range b.claim.Events {
			events = append(events, scanner.ClaimedEvent{ID: b.claim.Events[i].ID, ClaimID: b.claim.ID})
		}
	}
	began := time.Now()
	renewCtx, cancel := context.WithTimeout(ctx, r.opts.Lease/4)
	defer cancel()
	switch err := r.maintenance.RenewLeases(renewCtx, events); {
	case err == nil:
		r.window.recordRenewal(batches, began, r.opts.Lease)
		r.outage.recordSuccess(operation)
		r.takeover.recordWrite()
	case ctx.Err() == nil:
		r.outage.recordFailure(operation, err)
	}
}

// expireLeases takes over events whose lease has expired because their relay has died: they become FAILED and are retried, or DEAD after
// their last attempt. The maintenance goroutine and the dispatch goroutine call it.
func (r *Relay) expireLeases(ctx context.Context) {
	if !r.takeover.isAllowed() {
		return
	}
	expired, err := r.maintenance.ExpireLeases(ctx)
	if err != nil && ctx.Err() == nil {
		level := slog.LevelDebug
		if r.outage.err() == nil && r.expiryFailures.recordFailure() {
			level = slog.LevelWarn
		}
		r.opts.Logger.Log(ctx, level, "can't take over events whose lease has expired", "error", err)
	}
	if err != nil {
		return
	}
	r.expiryFailures.reset()
	if len(expired) == 0 {
		return
	}
	for _, e := range expired {
		if e.Status != event.Dead {
			continue
		}
		r.opts.Metrics.Dead.WithLabelValues("lease_expired").Inc()
		r.eventLog.countEvents(slog.LevelError, "event is DEAD, will not be retried", "lease_expired", 1, "event_id", e.ID, "event_type", e.Type,
			"aggregate_id", e.AggregateID, "attempt", e.Attempts, "outcome", "lease_expired", "error", "its relay died or was stopped at every attempt")
	}
	r.eventLog.flush(reminderInterval)
	r.opts.Logger.Warn("took over events whose lease had expired: their relay died or was stopped", "events", len(expired))
	r.requestPoll()
}

// prune deletes the old events of one part of the table, and returns the time until the next part is due.
func (r *Relay) prune(ctx context.Context) time.Duration {
	pruned, next, err := r.maintenance.Prune(ctx)
	if err != nil && ctx.Err() == nil {
		level := slog.LevelWarn
		if r.outage.err() != nil { // outageLog has already logged the cause
			level = slog.LevelDebug
		}
		r.opts.Logger.Log(ctx, level, "published events not pruned", "error", err)
	}
	if pruned.Deleted > 0 {
		r.opts.Logger.Debug("pruned", "events", pruned.Deleted)
	}
	if pruned.Refused > 0 && time.Since(r.pruneRefusalLoggedAt) >= time.Hour {
		r.pruneRefusalLoggedAt = time.Now()
		r.opts.Logger.Warn("the database refuses to delete events that are older than the retention: the others were pruned",
			"event_id", pruned.RefusedID, "error", pruned.RefusalError, "events", pruned.Refused)
	}
	return next
}

// repeatedFailure decides whether to log a failure of an operation that is repeated at regular intervals. It ignores a single failure,
// because the next try may succeed. The second failure in a row is logged, and further ones once a minute. Any goroutine may call its
// methods.
type repeatedFailure struct {
	mu       sync.Mutex
	failures int       // number of failures since the last success
	loggedAt time.Time // when a failure was last logged; zero if none has been logged since the last success
}

// recordFailure counts a failure, and reports whether to log it now.
func (f *repeatedFailure) recordFailure() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failures++
	if f.failures == 1 || time.Since(f.loggedAt) < reminderInterval {
		return false
	}
	f.loggedAt = time.Now()
	return true
}

// reset resets the count after a success.
func (f *repeatedFailure) reset() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failures, f.loggedAt = 0, time.Time{}
}
