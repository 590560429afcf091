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
	// Such a claim is slow if very many are locked, as by a transaction that cancels them and stays open. So its lane is left out for
	// lockedPauseFactor times as long as the claim took, but at most for maxLockedPause.
	lockedPauseFactor = 10
	maxLockedPause    = time.Second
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
	claim, state, err := d.table.Outbox.ClaimNew(ctx, fullScan, limit)
	return claim, state, timeout.adjust(ctx, d.opts.Lease, err)
}

// publishNotified takes a shortcut if a notification has woken the relay: it claims with a smaller statement, and puts off the poll for a
// moment. If done is false, the poll has to follow now.
func (d *dispatcher) publishNotified(ctx, drainCtx context.Context, wake wakeUp, limit scanner.Limit) (done bool, err error) {
	if !wake.slept || wake.reason != ReasonNotify {
		return false, nil
	}
	began := time.Now()
	claimCtx, cancel := context.WithTimeout(drainCtx, d.claimTimeout.duration(d.opts.Lease))
	defer cancel()
	claim, err := d.table.Outbox.ClaimNotified(claimCtx, limit)
	if len(claim.Events) == 0 {
		return false, d.claimTimeout.adjust(claimCtx, d.opts.Lease, err)
	}
	d.opts.Metrics.observeClaim(began)
	d.schedule.recordShortcut(began)
	d.publish(ctx, drainCtx, claim, scanner.ClaimLane, wake.reason)
	return true, nil
}

// publishDue claims and publishes due events of one lane, and schedules a poll for the next ones. If the lane has used up its share of the
// window, it does nothing; then the mark of the lane's events requests a poll.
func (d *dispatcher) publishDue(ctx, drainCtx context.Context, lane scanner.Lane) error {
	if _, ok := d.window.roomInLane(lane); !ok {
		return nil
	}
	if pause := time.Until(d.nextClaimAt[lane]); pause > 0 {
		d.schedule.pollWithin(pause)
		return nil
	}
	claim, hasSuspects, err := d.claimDue(ctx, drainCtx, lane, false)
	if hasSuspects && !time.Now().Before(d.nextSuspectAt) {
		claim, err = d.publishSuspect(ctx, drainCtx, lane)
	}
	switch found := len(claim.Events)+len(claim.HeldKeys) > 0; {
	case claim.More, found && lane != scanner.ClaimLane: // the other lanes may have events that are due later
		d.schedule.pollWithin(0)
	case !found, hasSuspects:
		d.schedule.pollWithin(dueRetryInterval)
	}
	return err
}

// publishSuspect publishes one suspect alone, so that it can't harm other events. It waits until no event is in flight before it claims the
// suspect, and again afterwards. If that takes longer than suspectTimeout, it goes on anyway, but pauses before the next suspect.
func (d *dispatcher) publishSuspect(ctx, drainCtx context.Context, lane scanner.Lane) (scanner.Claim, error) {
	began := time.Now()
	alone := d.window.awaitEmpty(ctx, suspectTimeout)
	claim, _, err := d.claimDue(ctx, drainCtx, lane, true)
	if len(claim.Events) > 0 {
		alone = d.window.awaitEmpty(ctx, suspectTimeout) && alone
	}
	if !alone {
		d.nextSuspectAt = time.Now().Add(suspectPauseFactor * time.Since(began))
	}
	return claim, err
}

// claimDue claims and publishes due events of one lane: a single suspect if suspects is true, otherwise no suspects.
func (d *dispatcher) claimDue(ctx, drainCtx context.Context, lane scanner.Lane, suspects bool) (claim scanner.Claim, hasSuspects bool, err error) {
	limit, hasRoom := d.window.awaitRoom(ctx, d.opts.BatchSize)
	share, hasShare := d.window.roomInLane(lane)
	if !hasRoom || !hasShare {
		return claim, false, nil
	}
	limit = scanner.Limit{Events: min(limit.Events, share.Events), Bytes: min(limit.Bytes, share.Bytes)}
	claimCtx, cancel := context.WithTimeout(drainCtx, d.claimTimeout.duration(d.opts.Lease))
	defer cancel()
	began := time.Now()
	claim, hasSuspects, err = d.table.Outbox.ClaimDue(claimCtx, lane, suspects, limit)
	if err = d.claimTimeout.adjust(claimCtx, d.opts.Lease, err); err == nil {
		if len(claim.Events)+len(claim.HeldKeys) == 0 && !claim.More && !hasSuspects && lane != scanner.ClaimLane {
			d.nextClaimAt[lane] = time.Now().Add(min(lockedPauseFactor*time.Since(began), maxLockedPause))
		}
		reason := ReasonDue
		if lane == scanner.CapacityLane {
			reason = ReasonBulk
		}
		d.publish(ctx, drainCtx, claim, lane, reason)
	}
	return claim, hasSuspects, err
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
