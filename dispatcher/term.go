package dispatcher

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// errNoBroker ends a term, so that a relay that can reach RabbitMQ gets the outbox.
var errNoBroker = errors.New("RabbitMQ is not available")

// term is the state of the loop while this relay owns the outbox. Only the goroutine that runs the loop uses it.
type term struct {
	*Dispatcher
	id  scanner.Term
	now time.Time // when the current turn of the loop began

	// An event is in flight from its claim until it is marked.
	inFlight map[uuid.UUID]*flight
	load     load
	sendable []*flight     // events that the loop sends next
	batches  int           // number of batches whose outcomes have not come
	lastSent chan struct{} // closed when the last batch is sent
	outcomes chan *batch
	decided  []*flight // events that the loop marks next
	markAt   time.Time // when it has to; zero if there are none

	frontier   scanner.Frontier
	claimSize  int                            // maximum number of events in the next claim
	dueAt      map[scanner.WaitsFor]time.Time // when the next event of each lane is due
	searchKind int                            // which search for waiting events is next
	keys       keys
	gates      gates
	skipped    skipped

	wakeUp       wakeUp
	heartbeat    *time.Timer // fires when a sign of life is due
	scans        chan scanner.CommonArgs
	scanParts    chan scanPart
	brokerLostAt time.Time // when the loop noticed that RabbitMQ is not available; zero while it is
}

// runTerm moves events until ctx is done or something unexpected happens, and returns the reason. Before it returns, it marks the events in
// flight. unmarked is the number of those for which graceCtx has ended first.
func (d *Dispatcher) runTerm(ctx, graceCtx context.Context, id scanner.Term, reason Reason) (unmarked int, err error) {
	t := &term{
		Dispatcher: d, id: id, inFlight: map[uuid.UUID]*flight{}, outcomes: make(chan *batch), lastSent: make(chan struct{}),
		claimSize: min(firstClaimSize, d.opts.BatchSize),
		keys:      newKeys(), gates: gates{byID: map[gateID]*gate{}}, skipped: skipped{events: map[uuid.UUID]*skippedEvent{}, atOnce: waitingClaimSize},
		wakeUp: wakeUp{reason: reason}, heartbeat: time.NewTimer(heartbeatInterval),
		scans: make(chan scanner.CommonArgs, 1), scanParts: make(chan scanPart),
	}
	close(t.lastSent)
	d.opts.CheckSetup()

	// Each context outlasts the one before it: first the relay stops sending, then waiting for confirms, then marking.
	sendCtx, stopSending := context.WithCancel(ctx)
	confirmCtx, stopWaiting := withGrace(ctx, d.opts.Grace*3/4)
	markCtx, stopMarking := context.WithCancel(graceCtx)
	var background sync.WaitGroup
	background.Go(func() { d.scanOnRequest(sendCtx, t.scans, t.scanParts) })
	background.Go(func() { d.prune(sendCtx) })
	background.Go(func() { d.showLife(markCtx, id, t.heartbeat) })

	err = t.loop(sendCtx, confirmCtx, markCtx)

	stopSending()
	if ctx.Err() == nil { // wait only briefly for confirms, because a few duplicates are better than delaying the next term
		defer time.AfterFunc(heartbeatInterval, stopWaiting).Stop()
	}
	unmarked = t.finish(markCtx)
	stopWaiting()
	stopMarking()
	background.Wait()
	return unmarked, err
}

// loop sends, marks and claims events until ctx is done or the term has to end.
func (t *term) loop(ctx, confirmCtx, markCtx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		t.now = time.Now()
		t.send(ctx, confirmCtx)
		if !t.markAt.IsZero() && !t.now.Before(t.markAt) {
			t.mark(markCtx)
		}
		t.requestScan()
		claimed := false
		switch {
		case chans.Received(t.broker.Ready()):
			t.brokerLostAt = time.Time{}
			var err error
			if claimed, err = t.claim(confirmCtx); err != nil {
				return err
			}
		case t.brokerLostAt.IsZero():
			t.brokerLostAt = t.now
		case t.batches == 0 && t.now.Sub(t.brokerLostAt) > ownerTimeout:
			return errNoBroker
		}
		logAt := t.eventLog.Flush()
		if claimed { // go on at once, but do not ignore scans and operators during a backlog
			timer.Reset(0)
		} else {
			timer.Reset(time.Until(t.nextTurnAt(logAt)))
		}
		if err := t.wait(ctx, timer); err != nil {
			return err
		}
	}
	return nil
}

// finish hands back the events that were not sent, waits for the outcomes of the others, and marks them all. It returns the number of
// events that it could not mark.
func (t *term) finish(ctx context.Context) (unmarked int) {
	for _, f := range t.sendable {
		t.letWait(f, retryLane(f), "")
	}
	for _, k := range t.keys.active {
		t.holdQueue(k)
	}
	for t.mark(ctx); t.batches > 0; t.mark(ctx) {
		t.handleOutcomes(<-t.outcomes)
		t.receiveOutcomes()
	}
	t.eventLog.Flush()
	if unmarked = len(t.inFlight); unmarked > 0 {
		t.opts.Logger.Warn("outcomes not saved: the next owner sends the events again", "events", unmarked)
	}
	for _, f := range t.inFlight {
		t.forget(f)
	}
	t.opts.Metrics.InFlight.Set(0)
	return unmarked
}

// wait waits until something happens or the timer fires, and handles it.
func (t *term) wait(ctx context.Context, timer *time.Timer) error {
	var brokerIsBack <-chan struct{}
	if !t.brokerLostAt.IsZero() {
		brokerIsBack = t.broker.Ready()
	}
	select {
	case <-ctx.Done():
	case <-timer.C:
	case b := <-t.outcomes:
		t.handleOutcomes(b)
	case <-t.listener.Notified():
		t.handleNotification()
	case <-t.listener.Requested():
		t.handleRequest()
	case <-t.listener.ConnectionChanged():
		t.wake(ReasonReconnect)
	case <-brokerIsBack:
		t.wake(ReasonReconnect)
	case <-t.intervalChanged:
		t.wakeUp.nextScanAt = time.Time{}
	case found := <-t.scanParts:
		return t.handleScanPart(found)
	}
	t.receiveOutcomes()
	if chans.Received(t.listener.Notified()) {
		t.handleNotification()
	}
	return nil
}

// receiveOutcomes handles the outcomes that have come, without waiting.
func (t *term) receiveOutcomes() {
	for {
		select {
		case b := <-t.outcomes:
			t.handleOutcomes(b)
		default:
			return
		}
	}
}

// nextTurnAt returns when the loop has work even if nothing happens. It ignores overdue work, which waits for room or for RabbitMQ, because an
// outcome or a reconnect wakes the loop. logAt is when the next log line is due.
func (t *term) nextTurnAt(logAt time.Time) time.Time {
	next := t.wakeUp.nextScanAt
	consider := func(at time.Time) {
		if at.After(t.now) && at.Before(next) {
			next = at
		}
	}
	consider(logAt)
	consider(t.markAt)
	consider(t.wakeUp.pollAt)
	consider(t.wakeUp.missedAt)
	for _, at := range t.dueAt {
		consider(at)
	}
	for _, g := range t.gates.byID {
		consider(g.nextTrialAt)
	}
	consider(t.skipped.nextTryAt)
	if !t.brokerLostAt.IsZero() {
		consider(t.now.Add(heartbeatInterval))
	}
	return next
}
