package dispatch

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	// minClaimTimeout is the minimum timeout of a claim. With a long lease the timeout is a quarter of the lease. If a claim takes longer, the
	// connection is probably lost, or an event is so large that --lease has to be longer.
	minClaimTimeout = 15 * time.Second
	// The timeout is doubled after each claim that times out, at most maxDoublings times. A claim may need minutes if a long transaction has
	// kept vacuum from cleaning the table.
	maxDoublings = 5
	// dueRetryInterval is the wait before the next claim of due events if other sessions had locked all of them.
	dueRetryInterval = 100 * time.Millisecond
	// suspectTimeout is the maximum time that other events wait while a suspect is published alone. It can be short, because
	// such an event would crash this relay at once.
	suspectTimeout = time.Second
	// If other events had to wait longer than suspectTimeout for a suspect, the next suspect is claimed only after a pause that is
	// suspectPauseFactor times as long as this wait. So other events wait for suspects at most a tenth of the time.
	suspectPauseFactor = 10
)

// claimNew claims events that have never been claimed. A full scan searches from the lowest sequence number, other claims from the
// frontier, which is the sequence number up to which earlier claims have searched.
func (d *dispatcher) claimNew(ctx context.Context, fullScan bool, limit scanner.Limit) (scanner.Claim, scanner.DatabaseState, error) {
	timeout := &d.claimTimeout
	if fullScan {
		timeout = &d.scanTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout.duration(d.opts.Lease))
	defer cancel()
	defer d.opts.Metrics.observeClaim(time.Now())
	limit.DueWithin = 2 * d.ScanInterval() // the next poll is earlier than that
	claim, state, err := d.table.Outbox.ClaimNew(ctx, fullScan, limit)
	return claim, state, timeout.adjust(ctx, d.opts.Lease, err)
}

// publishDue claims and publishes retries and scheduled events that are due. A suspect is an event that may have crashed the relays that
// claimed it before. It is published alone, so that it can't harm other events. So publishDue waits until no event is in flight before it
// claims a suspect, and again afterwards. If that takes longer than suspectTimeout, it goes on anyway, but pauses before the next suspect.
func (d *dispatcher) publishDue(ctx, drainCtx context.Context) error {
	n, hasSuspects, err := d.claimDue(ctx, drainCtx, false)
	if began := time.Now(); hasSuspects && !began.Before(d.nextSuspectAt) {
		alone := d.window.awaitEmpty(ctx, suspectTimeout)
		if n, _, err = d.claimDue(ctx, drainCtx, true); n > 0 {
			alone = d.window.awaitEmpty(ctx, suspectTimeout) && alone
		}
		if !alone {
			d.nextSuspectAt = time.Now().Add(suspectPauseFactor * time.Since(began))
		}
	}
	d.schedule.nextDue = time.Now() // because there may be more due events
	if n == 0 {
		d.schedule.nextDue = d.schedule.nextDue.Add(dueRetryInterval)
	}
	return err
}

// claimDue claims and publishes due events: a single suspect if suspects is true, otherwise no suspects. n is the number of events that it
// has claimed or held.
func (d *dispatcher) claimDue(ctx, drainCtx context.Context, suspects bool) (n int, hasSuspects bool, err error) {
	limit, ok := d.window.awaitRoom(ctx, d.opts.BatchSize)
	if !ok {
		return 0, false, nil
	}
	claimCtx, cancel := context.WithTimeout(drainCtx, d.claimTimeout.duration(d.opts.Lease))
	defer cancel()
	claim, hasSuspects, err := d.table.Outbox.ClaimDue(claimCtx, suspects, limit)
	if err = d.claimTimeout.adjust(claimCtx, d.opts.Lease, err); err == nil {
		d.publish(ctx, drainCtx, claim, ReasonDue)
	}
	return len(claim.Events) + len(claim.HeldKeys), hasSuspects, err
}

// claimTimeout is a timeout for claims that doubles each time a claim times out. Full scans have a claimTimeout of their own. If they
// shared one with other claims, which are quicker, each of these would reset the timeout, and a slow full scan would never finish.
type claimTimeout struct{ doublings int }

// duration returns the timeout for the next claim.
func (t claimTimeout) duration(lease time.Duration) time.Duration {
	return max(minClaimTimeout, lease/4) << t.doublings
}

// adjust has to be called after each claim with its error. It doubles the timeout if the claim has timed out, and resets it after a
// success. It returns err, with an explanation if the claim has timed out.
func (t *claimTimeout) adjust(claimCtx context.Context, lease time.Duration, err error) error {
	if err == nil {
		t.doublings = 0
	} else if errors.Is(claimCtx.Err(), context.DeadlineExceeded) {
		err = fmt.Errorf("no answer within %s (a quarter of --lease, but no less than %s; doubled each time): %w",
			t.duration(lease), minClaimTimeout, err)
		t.doublings = min(t.doublings+1, maxDoublings)
	}
	return err
}
