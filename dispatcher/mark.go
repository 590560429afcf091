package dispatcher

import (
	"context"
	"errors"
	"fmt"
	"time"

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

// decide sets the mark of an event that was sent, or that the publisher has handed back.
func (t *term) decide(f *flight, o event.Outcome, at time.Time) {
	f.outcome, f.outcomeAt = o, at
	t.gates.recordOutcome(f)
	m := &f.mark
	m.Status, m.Error = t.opts.Policy.status(&f.Event, o), o.Reason
	switch {
	case m.Status == event.Published:
		m.WaitsFor, m.ConfirmedAt = scanner.ForNothing, at
	case m.Status == event.Dead:
		m.WaitsFor = scanner.ForOperator
	case m.Status == event.Failed:
		m.WaitsFor, m.Delay = retryLane(f), t.opts.Policy.backoff(f.Attempt)
	case o.Verdict == event.Nacked || o.TimedOut:
		m.WaitsFor, m.WaitsOn = scanner.ForDestination, f.Type
	default:
		m.WaitsFor, m.Delay = retryLane(f), o.RetryAfter
	}
	if m.Status != event.Published {
		m.Outcome, m.Code = o.Verdict.String(), o.Code
	}
	t.markSoon(f)
}

func retryLane(f *flight) scanner.WaitsFor {
	if f.Bulk {
		return scanner.ForCapacity
	}
	return scanner.ForTime
}

// letWait sets the mark of an event that has to wait before it is sent. That costs no attempt.
func (t *term) letWait(f *flight, cause scanner.WaitsFor, name string) {
	f.mark.Status, f.mark.WaitsFor, f.mark.WaitsOn = event.Pending, cause, name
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
	f.mark.Status, f.mark.WaitsFor, f.mark.Outcome = event.Dead, scanner.ForOperator, takenOver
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
	canDelay := f.mark.Status == event.Published && f.WaitedFor == scanner.ForRelay && (f.key == nil || !f.key.hasWaited)
	if canDelay && len(t.decided) < t.opts.BatchSize && t.room() > 0 {
		t.markBy(t.now.Add(markDelay))
	} else {
		t.markBy(t.now)
	}
}

func (t *term) markBy(at time.Time) {
	if t.markAt.IsZero() || at.Before(t.markAt) {
		t.markAt = at
	}
}

// mark writes the marks to the table. During an outage it tries again until ctx is done. An event that the database refuses to change stays
// in flight, so it is not sent again.
func (t *term) mark(ctx context.Context) {
	var due, later []*flight
	var marks []*scanner.Mark
	for _, f := range t.decided {
		if time.Now().Before(f.retryAt) {
			later = append(later, f)
		} else {
			due, marks = append(due, f), append(marks, &f.mark)
		}
	}
	unmarked, err := t.table.Mark(ctx, t.id, marks)
	for ; err != nil; unmarked, err = t.table.Mark(ctx, t.id, marks) {
		if !t.outage.wait(ctx, err) {
			return
		}
		t.wakeUp.pollAt = time.Time{} // a claim finds out whether the term goes on
	}
	failpoint.Here("marked")
	var marked []*flight
	for _, f := range due {
		err := unmarked[f.ID]
		if err != nil && !errors.Is(err, scanner.ErrClaimLost) {
			if !f.retryAt.IsZero() {
				t.logRefused(f.ID, "marking", err)
			}
			t.load.count(f, -1)
			f.Takeovers = 0 // it has not killed this relay, and must not keep others from being claimed
			t.load.count(f, 1)
			f.retryAt, later = time.Now().Add(maxRetryInterval/2), append(later, f)
			continue
		}
		if !f.retryAt.IsZero() {
			t.logAccepted()
		}
		if err == nil {
			marked = append(marked, f)
		}
		switch f.mark.WaitsFor {
		case scanner.ForDestination, scanner.ForResume:
			t.gates.add(gateID{f.mark.WaitsFor, f.Type}, f.Sequence)
		case scanner.ForTime, scanner.ForCapacity, scanner.ForSchedule:
			t.wakeUp.pollAt = time.Time{} // a claim finds out when it is due
		}
		t.forget(f)
	}
	t.record(marked, len(t.decided)-len(later)-len(marked))
	t.decided, t.markAt = later, time.Time{}
	for _, f := range later {
		t.markBy(f.retryAt)
	}
}
