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

// errReplaced ends a term, so that the outcome of an event in flight does not count for another one with the same id.
var errReplaced = errors.New("a claim has found another event with the id of one in flight")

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
	markAt   time.Time // when the loop has to mark the decided events; zero if there are none

	frontier   scanner.Frontier
	claimSize  int                            // maximum number of events in the next claim
	dueAt      map[scanner.WaitsFor]time.Time // when the next event of each lane is due
	lastSearch int                            // index in searches of the one that had the last turn
	keys       keys
	gates      gates
	skipped    skipped

	wakeUp       wakeUp
	scans        scans
	heartbeat    *heartbeat
	brokerLostAt time.Time // when the loop noticed that RabbitMQ is not available; zero while it is
	resumed      resumption
}

// resumption is the last moment at which the loop began to work, or went on after an outage. The events that were due before it have waited
// for that moment, even if it takes many claims to fetch them.
type resumption struct {
	at     time.Time
	reason Reason
}

func (d *Dispatcher) newTerm(id scanner.Term, reason Reason) *term {
	t := &term{
		Dispatcher: d,
		id:         id,
		inFlight:   map[uuid.UUID]*flight{},
		lastSent:   make(chan struct{}),
		outcomes:   make(chan *batch),
		claimSize:  min(firstClaimSize, d.opts.BatchSize),
		dueAt:      map[scanner.WaitsFor]time.Time{},
		keys:       newKeys(),
		gates:      gates{byID: map[gateID]*gate{}},
		skipped:    skipped{events: map[uuid.UUID]*skippedEvent{}, atOnce: waitingClaimSize},
		wakeUp:     wakeUp{reason: reason},
		scans:      scans{requests: make(chan scanner.CommonArgs, 1), parts: make(chan scanPart)},
		heartbeat:  &heartbeat{soon: make(chan struct{}, 1)},
		resumed:    resumption{time.Now(), reason},
	}
	close(t.lastSent)
	return t
}

// runTerm moves events until ctx is done or something unexpected happens, and returns the reason. Before it returns, it marks the events in
// flight. unmarked is the number of those for which the time has run out.
func (d *Dispatcher) runTerm(ctx, graceCtx context.Context, id scanner.Term, reason Reason) (unmarked int, err error) {
	t := d.newTerm(id, reason)
	d.opts.CheckSetup()

	// Each context outlasts the one before it: first the relay stops sending, then waiting for confirms, then marking.
	sendCtx, stopSending := context.WithCancelCause(ctx)
	confirmCtx, stopWaiting := withGrace(ctx, d.opts.Grace*3/4)
	markCtx, stopMarking := context.WithCancel(graceCtx)

	var background sync.WaitGroup
	worker := &scanWorker{Dispatcher: d, parts: t.scans.parts, lastType: map[scanner.WaitsFor]string{}}
	background.Go(func() { worker.run(sendCtx, t.scans.requests) })
	background.Go(func() { d.prune(sendCtx) })
	background.Go(func() {
		if err := d.writeHeartbeats(markCtx, id, t.heartbeat); err != nil {
			// The term is over. Marks as PUBLISHED are still of use, but if they keep failing, the relay would never stand by.
			stopSending(err)
			chans.Sleep(markCtx, d.opts.Grace, nil)
			stopMarking()
		}
	})

	err = t.loop(sendCtx, confirmCtx, markCtx)

	stopSending(nil)
	if ctx.Err() == nil { // wait only briefly for confirms, because a few duplicates are better than delaying the next term
		defer time.AfterFunc(heartbeatInterval, stopWaiting).Stop()
	}
	unmarked = t.finish(markCtx)
	stopWaiting()
	stopMarking()
	background.Wait()
	return unmarked, err
}

// loop sends, marks and claims events until ctx is done or the term has to end. It returns the reason.
func (t *term) loop(ctx, confirmCtx, markCtx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		t.now = time.Now()
		t.updateHeartbeat()
		t.send(ctx, confirmCtx)
		if !t.markAt.IsZero() && !t.now.Before(t.markAt) {
			t.mark(markCtx)
		}
		if ctx.Err() != nil { // the marks may have taken long
			break
		}
		t.reportMissedNotifications()
		t.startScan()
		claimed, err := t.claimIfBrokerIsReady(confirmCtx)
		if err != nil {
			return err
		}
		t.updateHeartbeat()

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
	return context.Cause(ctx)
}

// claimIfBrokerIsReady is like claim while events can be published. It returns errNoBroker if they could not for longer than ownerTimeout.
func (t *term) claimIfBrokerIsReady(ctx context.Context) (claimed bool, err error) {
	switch {
	case chans.Received(t.broker.Ready()):
		if !t.brokerLostAt.IsZero() {
			t.resumed = resumption{t.now, ReasonReconnect}
		}
		t.brokerLostAt = time.Time{}
		return t.claim(ctx)
	case t.brokerLostAt.IsZero():
		t.brokerLostAt = t.now
	case t.batches == 0 && t.now.Sub(t.brokerLostAt) > ownerTimeout:
		return false, errNoBroker
	}
	return false, nil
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
		t.scans.nextAt = time.Time{}
		chans.Signal(t.heartbeat.soon)
	case part := <-t.scanParts():
		return t.handleScanPart(part)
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
	next := t.scans.nextAt
	consider := func(at time.Time) {
		if at.After(t.now) && at.Before(next) {
			next = at
		}
	}
	consider(logAt)
	consider(t.markAt)
	consider(t.wakeUp.pollAt)
	consider(t.wakeUp.busyUntil)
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
