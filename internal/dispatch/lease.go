package dispatch

import (
	"context"
	"log/slog"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// Leases renews and ends the leases of claimed events.
type Leases interface {
	// RenewLeases renews the leases of the given events, which this relay has claimed.
	RenewLeases(ctx context.Context, events []scanner.ClaimedEvent) error
	// ExpireLeases takes over the events whose lease has expired because their relay has died, and returns them.
	ExpireLeases(ctx context.Context) ([]scanner.ExpiredEvent, error)
}

// renewInterval returns the time between two renewals of a lease, a quarter of the lease.
func (r *Relay) renewInterval() time.Duration { return max(r.opts.Lease/4, 10*time.Millisecond) }

// renewJob returns the job that renews leases. It has to run as long as events are in flight.
func (r *Relay) renewJob() periodic.Job { return periodic.Every(r.renewInterval(), r.renewLeases) }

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
	switch err := r.table.Leases.RenewLeases(renewCtx, events); {
	case err == nil:
		r.window.recordRenewal(batches, began, r.opts.Lease)
		r.outage.recordSuccess(operation)
		r.takeover.recordWrite()
	case ctx.Err() == nil:
		r.outage.recordFailure(operation, err)
	}
}

// expireLeases takes over events whose lease has expired because their relay has died: they become FAILED and are retried, or DEAD after
// their last attempt. Its job and the dispatch goroutine call it.
func (r *Relay) expireLeases(ctx context.Context) {
	if !r.takeover.isAllowed() {
		return
	}
	expired, err := r.table.Leases.ExpireLeases(ctx)
	if err != nil && ctx.Err() == nil {
		level := slog.LevelDebug
		if r.outage.err() == nil && r.expiryFailed.Swap(true) && r.expiryLog.Allow() { // a single failure is no reason to warn
			level = slog.LevelWarn
		}
		r.opts.Logger.Log(ctx, level, "can't take over events whose lease has expired", "error", err)
	}
	if err != nil {
		return
	}
	r.expiryFailed.Store(false)
	if len(expired) == 0 {
		return
	}
	for _, e := range expired {
		if e.Status != event.Dead {
			continue
		}
		r.opts.Metrics.Dead.WithLabelValues("lease_expired").Inc()
		r.eventLog.CountEvents(slog.LevelError, "event is DEAD, will not be retried", "lease_expired", 1, "event_id", e.ID, "event_type", e.Type,
			"aggregate_id", e.AggregateID, "attempt", e.Attempts, "outcome", "lease_expired", "error", "its relay died or was stopped at every attempt")
	}
	r.eventLog.Flush()
	r.opts.Logger.Warn("took over events whose lease had expired: their relay died or was stopped", "events", len(expired))
	r.requestPoll()
}
