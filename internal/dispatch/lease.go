package dispatch

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// Leases renews and ends the leases of claimed events.
type Leases interface {
	// RenewLeases renews the leases of the given events, which this relay has claimed.
	RenewLeases(ctx context.Context, events []scanner.ClaimedEvent) error
	// TakeOver makes claimed events due again that no relay works on. An expired lease is a reason only if expireLeases is true.
	TakeOver(ctx context.Context, expireLeases bool) (scanner.Takeover, error)
}

// renewInterval returns the time between two renewals of a lease, a quarter of the lease.
func (r *Relay) renewInterval() time.Duration { return max(r.opts.Lease/4, 10*time.Millisecond) }

// renewJob returns the job that renews leases. It has to run as long as events are in flight.
func (r *Relay) renewJob() periodic.Job {
	return periodic.Job{Delay: r.renewInterval(), Run: func(ctx context.Context) time.Duration {
		began := time.Now()
		r.renewLeases(ctx)
		wait := r.renewInterval() - time.Since(began)
		if r.outage.err() != nil { // a failed renewal keeps the relay from being ready
			return min(wait, quickRetryInterval)
		}
		return wait
	}}
}

// renewLeases renews the leases of events in flight. If there are none, it runs no statement.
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
		r.window.recordRenewal(batches, began)
		r.outage.recordSuccess(operation)
	case ctx.Err() == nil:
		r.outage.recordFailure(operation, err)
	}
}
