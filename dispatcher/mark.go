package dispatcher

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/failpoint"
	"github.com/outbox-relay/outbox-relay/scanner"
	"github.com/outbox-relay/outbox-relay/sql"
)

// markDelay is how long the mark of a published event may be put off if nothing waits for it. So one statement marks many events, and claims
// rarely have to wait for it.
const markDelay = 50 * time.Millisecond

// takenOver is the outcome of an event that has become DEAD because its relays died, for the timeline and the metrics.
const takenOver = "taken_over"

// decide sets the mark of an event that was sent, or that the publisher has handed back. at is when the outcome came.
func (t *term) decide(f *flight, o event.Outcome, at time.Time) {
	f.outcome = o
	f.outcomeAt = at
	t.gates.recordOutcome(f)
	if dueAt := f.ClaimedAt.Add(-f.LagAtClaim); f.reason == ReasonBacklog && dueAt.Before(t.resumed.at) {
		f.reason = t.resumed.reason
	}

	m := &f.mark
	m.Status = t.opts.Policy.status(&f.Event, o)
	m.Error = o.Reason
	switch {
	case m.Status == event.Published:
		m.WaitsFor = scanner.ForNothing
		m.ConfirmedAt = at
	case m.Status == event.Dead:
		m.WaitsFor = scanner.ForOperator
	case m.Status == event.Failed:
		m.WaitsFor = retryLane(f)
		m.Delay = t.opts.Policy.backoff(f.Attempt)
	case o.Verdict == event.Nacked || o.TimedOut:
		m.WaitsFor = scanner.ForDestination
		m.WaitsOn = f.Type
	default: // RabbitMQ was not available
		m.WaitsFor = retryLane(f)
		m.Delay = o.RetryAfter
	}
	if m.Status != event.Published { // the timeline lists only the attempts that have failed
		m.Outcome = o.Verdict.String()
		m.Code = o.Code
	}
	t.markSoon(f)
}

// retryLane returns the lane in which an event waits for its next attempt.
func retryLane(f *flight) scanner.WaitsFor {
	if f.Bulk {
		return scanner.ForCapacity
	}
	return scanner.ForTime
}

// letWait sets the mark of an event that has to wait before it is sent. That costs no attempt. name is the event type or the
// ordering key, if cause needs one.
func (t *term) letWait(f *flight, cause scanner.WaitsFor, name string) {
	f.mark.Status = event.Pending
	f.mark.WaitsFor = cause
	f.mark.WaitsOn = name
	t.markSoon(f)
}

// postpone sets the mark of an event that was claimed before its time. That happens if it was inserted while triggers were disabled, if
// somebody has changed its available_at or redelivered it, or if the database's clock has gone back.
//
// The event lets the later ones of its key pass only if it is scheduled for much later, and has not held the key so far. Otherwise they
// wait for it, however long that takes.
func (t *term) postpone(f *flight) {
	t.letWait(f, scanner.ForSchedule, "")
	if f.key != nil && !f.HoldsKey && f.IsScheduled && f.DueIn > sql.ClockTolerance {
		f.mark.HoldsKey = false
		t.keys.passOver(f.key, f.Sequence)
	}
}

// giveUp sets the mark of an event that seems to kill each relay that claims it.
func (t *term) giveUp(f *flight) {
	f.mark.Status = event.Dead
	f.mark.WaitsFor = scanner.ForOperator
	f.mark.Outcome = takenOver
	f.mark.Error = fmt.Sprintf("%d relays in a row died or lost the outbox after they had claimed this event", f.Takeovers)
	if f.key != nil {
		t.keys.passOver(f.key, f.Sequence)
	}
	t.markSoon(f)
}

// markSoon completes the mark of an event, and plans to write it.
func (t *term) markSoon(f *flight) {
	f.mark.Wake = string(f.reason)
	if f.key != nil && t.opts.Policy.holdsKey(f.mark.Status) {
		f.mark.HoldsKey = true
		t.keys.stopAt(f.key, f.Sequence)
	}
	t.decided = append(t.decided, f)
	if t.canDelayMark(f) {
		t.markBy(t.now.Add(markDelay))
	} else {
		t.markBy(t.now)
	}
}

// canDelayMark reports whether no other event waits for the mark of f, be it for its key or for room.
func (t *term) canDelayMark(f *flight) bool {
	if f.mark.Status != event.Published || f.WaitedFor != scanner.ForRelay {
		return false
	}
	if f.key != nil && f.key.hasWaited {
		return false
	}
	return len(t.decided) < t.opts.BatchSize && t.room() > 0
}

// markBy makes the loop write the marks at the given time at the latest.
func (t *term) markBy(at time.Time) {
	if t.markAt.IsZero() || at.Before(t.markAt) {
		t.markAt = at
	}
}

// mark writes the marks to the table. During an outage it tries again until ctx is done. An event that the database refuses to change stays
// in flight, so it is not sent again.
func (t *term) mark(ctx context.Context) {
	var due, later []*flight
	for _, f := range t.decided {
		if time.Now().Before(f.retryAt) {
			later = append(later, f)
		} else {
			due = append(due, f)
		}
	}
	unmarked, ok := t.writeMarks(ctx, due)
	if !ok {
		return
	}
	failpoint.Here("marked")

	var marked []*flight
	for _, f := range due {
		switch err := unmarked[f.ID]; {
		case err == nil:
			marked = append(marked, f)
			t.endFlight(f)
		case errors.Is(err, scanner.ErrClaimLost):
			t.recordLostClaim(f, err)
			t.endFlight(f)
		default:
			later = append(later, f)
			t.retryMarkLater(f, err)
		}
	}
	t.record(marked)

	t.decided = later
	t.markAt = time.Time{}
	for _, f := range later {
		t.markBy(f.retryAt)
	}
}

// writeMarks writes the marks of events, and returns an error for each event that was not changed. It waits for the end of an outage. ok is
// false if ctx is done first.
func (t *term) writeMarks(ctx context.Context, flights []*flight) (unmarked map[uuid.UUID]error, ok bool) {
	marks := make([]*scanner.Mark, len(flights))
	for i, f := range flights {
		marks[i] = &f.mark
	}
	otherStatementsFail := t.outage.err() != nil // then a good mark does not show that the outage is over
	for {
		unmarked, err := t.table.Mark(ctx, t.id, marks)
		if err == nil {
			if !otherStatementsFail {
				t.outage.end()
			}
			return unmarked, true
		}
		if !t.outage.wait(ctx, err) {
			return nil, false
		}
		t.wakeUp.pollAt = time.Time{} // a claim finds out whether the term goes on
		t.resumed = resumption{time.Now(), ReasonReconnect}
	}
}

// retryMarkLater is called if the database has refused the mark of an event. The first refusal is not logged, because most locks are brief.
func (t *term) retryMarkLater(f *flight, err error) {
	if !f.retryAt.IsZero() {
		t.logRefused(f.ID, "marking", err)
	}
	f.retryAt = time.Now().Add(maxRetryInterval / 2)

	// The event has not killed this relay, so it need not be alone in flight any longer.
	t.load.count(f, -1)
	f.Takeovers = 0
	t.load.count(f, 1)
}

// endFlight forgets an event that was marked, or whose claim is lost. If the event waits in the table now, the loop will look for it there.
func (t *term) endFlight(f *flight) {
	if !f.retryAt.IsZero() {
		t.logAccepted()
	}
	switch f.mark.WaitsFor {
	case scanner.ForDestination, scanner.ForResume:
		t.gates.add(gateID{f.mark.WaitsFor, f.Type}, f.Sequence)
	case scanner.ForTime, scanner.ForCapacity, scanner.ForSchedule:
		t.wakeUp.pollAt = time.Time{} // a claim finds out when it is due
	}
	t.forget(f)
}
