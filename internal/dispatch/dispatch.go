package dispatch

import (
	"context"
	"sync"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/failpoint"
	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	// notifyOthersInterval is the minimum time between two notifications with which a relay with a backlog asks other relays to claim events, too.
	notifyOthersInterval = 100 * time.Millisecond
	// notifyOthersTimeout is the timeout for notifying the other relays. It is short, because they find the events with their next scan
	// anyway.
	notifyOthersTimeout = time.Second
)

// dispatcher claims events and publishes them. Only the dispatch goroutine uses the fields that are declared here. Other goroutines use the
// embedded Relay, too.
type dispatcher struct {
	*Relay
	schedule         schedule
	confirms         sync.WaitGroup   // the goroutines that wait for confirms
	confirmed        chan *batch      // receives each batch when its outcomes are known
	unnotified       int              // number of events that a scan has found, and whose notification may still come
	graceEnded       <-chan time.Time // receives a value when these notifications count as missed; nil if there are none
	claimTimeout     claimTimeout     // timeout of all claims except full scans
	scanTimeout      claimTimeout     // timeout of full scans, which start at the lowest sequence number
	lastSequence     int64            // last value of the sequence at the previous poll
	claimedAt        time.Time        // when events were last claimed
	nextSuspectAt    time.Time        // when the next suspect may be claimed
	othersNotifiedAt time.Time        // when this relay last notified the other relays

	nextClaimAt map[scanner.Lane]time.Time // when to claim again from a lane whose due events were all locked
}

func newDispatcher(r *Relay) *dispatcher {
	return &dispatcher{
		Relay: r, schedule: schedule{scanInterval: r.opts.ScanInterval, listener: r.listener}, confirmed: make(chan *batch),
		nextClaimAt: map[scanner.Lane]time.Time{},
	}
}

// dispatch polls the table for events, and publishes them. It sends each batch to d.confirmed when its outcomes are known, so that the
// receiver writes them to the table.
//
// When ctx is done, dispatch completes a poll that is running. The events of this poll are not published, and the receiver makes them
// PENDING again. Then dispatch waits for the outcomes of all batches, but not after drainCtx is done, and closes d.confirmed.
func (d *dispatcher) dispatch(ctx, drainCtx context.Context) {
	defer func() { d.confirms.Wait(); close(d.confirmed) }()
	claimRetry := d.newRetry("claiming")
	wake := wakeUp{reason: ReasonStart}
	var claim scanner.Claim // of the last poll
	var state scanner.DatabaseState
	for {
		wake = d.awaitBroker(ctx, wake)
		if d.window.isFull() {
			d.window.grow()
			wake = wakeUp{reason: ReasonBacklog}
		}
		limit, ok := d.window.awaitRoom(ctx, d.opts.BatchSize)
		if !ok {
			return // ctx is done
		}
		done, err := d.publishNotified(ctx, drainCtx, wake, limit)
		if !done && err == nil {
			claim, state, err = d.poll(ctx, drainCtx, wake, limit)
		}
		if err != nil {
			claimRetry.waitAfterFailure(ctx, err)
			wake = wakeUp{reason: ReasonReconnect}
			continue
		}
		claimRetry.recordSuccess()
		d.recordActivity(wake, claim, state)
		wake = d.awaitWakeUp(ctx, wake, claim)
	}
}

// awaitBroker waits until events can be published to RabbitMQ, or ctx is done. It returns the reason for the next poll:
// ReasonReconnect if RabbitMQ was lost and is back, otherwise the parameter wake.
func (d *dispatcher) awaitBroker(ctx context.Context, wake wakeUp) wakeUp {
	ready := d.broker.Ready()
	select {
	case <-ready:
		return wake
	default:
	}
	select {
	case <-ready:
	case <-ctx.Done():
	}
	if wake.reason == ReasonStart {
		return wake
	}
	return wakeUp{reason: ReasonReconnect}
}

// poll claims and publishes new events, and then the due events of each lane. It returns the claim of the new events.
func (d *dispatcher) poll(ctx, drainCtx context.Context, wake wakeUp, limit scanner.Limit) (scanner.Claim, scanner.DatabaseState, error) {
	began := time.Now()
	fullScan := d.needsFullScan(began)
	limit.DueWithin = 2 * d.ScanInterval() // the next poll is earlier than that
	pollsOften := began.Sub(d.claimedAt) < shortLookAhead/2
	if pollsOften {
		limit.DueWithin = shortLookAhead
	}
	claim, state, err := d.claimNew(drainCtx, fullScan, limit)
	if fullScan {
		d.schedule.recordFullScan(began, time.Since(began))
	}
	if err != nil {
		return claim, state, err
	}
	if state.MayHaveClaims {
		signal(d.mayHaveClaims)
	}
	d.schedule.recordPoll(began, claim, state)
	if pollsOften {
		d.schedule.followUpBy(began.Add(shortLookAhead))
	}
	d.publish(ctx, drainCtx, claim, scanner.ClaimLane, wake.reason) // like those of this lane, new events may use the whole window
	if _, listens := d.listener.RoundTrip(); listens && wake.isScanAfterSleep() && len(claim.Events) > 0 {
		d.unnotified += len(claim.Events)
		if d.graceEnded == nil {
			d.graceEnded = time.After(notificationGrace)
		}
	}
	if state.MayHaveLostWrites {
		signal(d.sweepNow)
	}
	if state.MayResume {
		signal(d.mayResume)
	}
	for _, lane := range state.DueLanes {
		if err := d.publishDue(ctx, drainCtx, lane); err != nil {
			return claim, state, err
		}
	}
	if claim.More && began.Sub(d.othersNotifiedAt) > notifyOthersInterval {
		d.othersNotifiedAt = began
		d.notifyOtherRelays(drainCtx)
	}
	return claim, state, nil
}

// publish sends the events of a claim to RabbitMQ without waiting for the confirms. If ctx is done first, the remaining events have the
// outcome Unsent. For each batch, publish starts a goroutine that waits for the confirms until drainCtx is done. If events have ordering
// keys, the claim is divided into several batches, so that events with the same key can be sent one after another.
func (d *dispatcher) publish(ctx, drainCtx context.Context, claim scanner.Claim, lane scanner.Lane, reason Reason) {
	d.finished.add(claim.HeldKeys...)
	if claim.More {
		d.window.grow()
	}
	if len(claim.Events) == 0 {
		return
	}
	d.claimedAt = time.Now()
	d.opts.Metrics.EventsClaimed.WithLabelValues(string(reason)).Add(float64(len(claim.Events)))
	d.opts.Logger.Debug("claimed", "claim_id", claim.ID, "events", len(claim.Events), "wake", reason)
	failpoint.Here("claimed", claim.Events...)
	runs := splitIntoRuns(claim.Events)
	started := make([]*batch, len(runs))
	// Add all batches to the window before sending the first. Sending may take long, and only the leases of batches in the window are renewed.
	for i, run := range runs {
		started[i] = &batch{claim: scanner.Claim{ID: claim.ID, Events: run.events}, lane: lane, reason: reason, leaseRenewedAt: time.Now()}
		d.window.add(started[i])
	}
	for i, run := range runs {
		b := started[i]
		b.sentAt = time.Now()
		var await Await
		if run.inOrder {
			await = d.publishInOrder(ctx, b)
		} else {
			await = d.broker.Publish(ctx, run.events)
		}
		failpoint.Here("sent", run.events...)
		d.confirms.Go(func() { d.awaitConfirms(drainCtx, b, await) })
	}
	d.window.updateGauge(d.opts.Metrics.InFlight)
}

// notifyOtherRelays tells the other relays that there are events to claim. Writers notify relays only of new events. So this relay notifies
// the others when it schedules retries, or when it finds more events than it can claim at once.
func (r *Relay) notifyOtherRelays(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, notifyOthersTimeout)
	defer cancel()
	if err := r.listener.NotifyOthers(ctx); err != nil {
		r.opts.Logger.Debug("other relays not notified", "error", err)
	}
}
