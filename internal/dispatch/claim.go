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
	// suspectTimeout is the maximum time that other events wait while a suspect is published alone. A suspect is an event that may have
	// crashed a relay. The timeout can be short, because such an event would crash this relay at once.
	suspectTimeout = time.Second
	// If other events had to wait longer than suspectTimeout for a suspect, the next suspect is claimed only after a pause that is
	// suspectPauseFactor times as long as this wait. So other events wait for suspects at most a tenth of the time.
	suspectPauseFactor = 10
)

// claimNew claims events that have never been claimed. A full scan searches from the lowest sequence number, other claims from the
// frontier, which is the sequence number up to which earlier claims have searched.
func (d *dispatcher) claimNew(
	ctx context.Context, wake wakeUp, fullScan bool, limit scanner.Limit,
) (claim scanner.Claim, state scanner.DatabaseState, err error) {
	timeout := &d.claimTimeout
	if fullScan {
		timeout = &d.scanTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout.duration(d.opts.Lease))
	defer cancel()
	defer d.opts.Metrics.observeClaim(time.Now())
	if wake.expectsFew() && !fullScan {
		claim, state, err = d.table.Outbox.ClaimNotified(ctx, limit) // the statement of ClaimNotified is quicker if there are only a few events
	} else {
		claim, state, err = d.table.Outbox.ClaimFresh(ctx, fullScan, limit)
	}
	return claim, state, timeout.adjust(ctx, d.opts.Lease, err)
}

// leftBacklog reports whether the claim has probably left so many events that the relay should poll all the time. A small claim does not
// show this: ClaimNotified takes at most scanner.MaxQuickClaim events, so there may be only one more.
func leftBacklog(claim scanner.Claim) bool {
	return claim.More && len(claim.Events) > scanner.MaxQuickClaim
}

// publishDue claims and publishes retries and scheduled events that are due. A suspect is an event that may have crashed the relays that
// claimed it before. It is published alone, so that it can't harm other events. So publishDue waits until no event is in flight before it
// claims a suspect, and again afterwards. If that takes longer than suspectTimeout, it goes on anyway, but pauses before the next suspect.
func (d *dispatcher) publishDue(ctx, drainCtx context.Context) error {
	n, dueState, err := d.claimDue(ctx, drainCtx, false)
	if dueState.HasExpired {
		d.expireLeases(drainCtx)
	}
	if began := time.Now(); dueState.HasSuspects && !began.Before(d.nextSuspectAt) {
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

// claimDue claims due events, publishes them, and returns their number. If suspects is true, it claims a single suspect, that is, an event
// that may have crashed a relay; otherwise it claims no suspects. If it claims nothing, dueState says whether there are suspects or events
// with an expired lease.
func (d *dispatcher) claimDue(ctx, drainCtx context.Context, suspects bool) (n int, dueState scanner.DueState, err error) {
	limit, ok := d.window.awaitRoom(ctx, d.opts.BatchSize)
	if !ok {
		return 0, dueState, nil
	}
	claimCtx, cancel := context.WithTimeout(drainCtx, d.claimTimeout.duration(d.opts.Lease))
	defer cancel()
	claim, dueState, err := d.table.Outbox.ClaimDue(claimCtx, suspects, limit)
	if err = d.claimTimeout.adjust(claimCtx, d.opts.Lease, err); err == nil {
		d.publish(ctx, drainCtx, claim, ReasonDue)
	}
	return len(claim.Events), dueState, err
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
