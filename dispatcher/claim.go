package dispatcher

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	// firstClaimSize is the number of events in the first claim of a term. It doubles while claims are full, and falls if their events do not
	// fit the limit on bytes, because PostgreSQL has to decompress large events to measure them.
	firstClaimSize = 16
	// waitingClaimSize is the maximum number of events in a claim that are not new. A new event may have to wait for such a claim.
	waitingClaimSize = 100
	// aloneAfter is the number of takeovers after which an event is suspected of killing its relays. No other is claimed while it is in flight.
	aloneAfter = 2
	// minTakeovers is the lowest number of takeovers that make an event DEAD. It is above three, because a healthy event gets
	// up to three takeovers if it was claimed together with one that kills the relay.
	minTakeovers = 5
)

// flight is an event in flight.
type flight struct {
	scanner.Claimed
	reason Reason // why the relay looked for events when it found this one
	key    *key   // nil if it has no ordering key

	mark      scanner.Mark  // has only the ids until the loop has decided what becomes of the event
	outcome   event.Outcome // valid if outcomeAt is not zero
	outcomeAt time.Time
	retryAt   time.Time // when to retry the mark; zero unless the database has refused it
}

// claim runs one claim if there is a reason and room for it, and reports whether it did.
func (t *term) claim(ctx context.Context) (claimed bool, err error) {
	room := t.room()
	if room == 0 {
		if !t.now.Before(t.wakeUp.pollAt) {
			t.wakeUp.reason = ReasonBacklog
		}
		return false, nil
	}
	r := &scanner.Request{
		MaxEvents: min(room, t.claimSize), AloneAfter: aloneAfter, MaxTakeovers: t.maxTakeovers(), KeyStarts: t.keys.starts,
	}
	if r.Search = t.nextSearch(r.MaxEvents); r.Search == nil && t.now.Before(t.wakeUp.pollAt) {
		return false, nil
	}
	r.CommonArgs = t.commonArgs()
	r.TryShort = t.expectsOnlyNew(r.LookAhead)
	r.MaxBytes = t.opts.Budget.reserve()
	defer t.opts.Budget.add(-r.MaxBytes)
	_, byID := r.Search.(scanner.IDSearch)

	claim, err := t.table.Claim(ctx, &t.frontier, r)
	switch {
	case !scanner.IsRefusal(err):
	case byID:
		t.handleRefusal(r.Search.(scanner.IDSearch), err)
		return true, nil
	default: // skip all its events, and find the guilty ones when they are tried again
		r.ListOnly = true
		claim, err = t.table.Claim(ctx, &t.frontier, r)
	}
	if err != nil {
		return false, err
	}
	// Too many skipped events, or scans that fail, end one term after another. That is one outage, so it must not end with each claim.
	isSkipping := byID || len(claim.Skipped) > 0 && claim.MoreNew
	if !isSkipping && !t.scansKeepFailing() {
		t.outage.end()
	}
	t.opts.Metrics.ClaimSeconds.Observe(time.Since(t.now).Seconds())
	if err := t.checkReplaced(claim.Events); err != nil {
		return false, err
	}
	t.handleClaim(r, &claim)
	if t.skipped.newEvents >= maxSkipped {
		return false, fmt.Errorf("%d new events can't be claimed: the log names some of them", t.skipped.newEvents)
	}
	return true, nil
}

// expectsOnlyNew reports whether the next claim will probably find nothing but a few new events. A wrong guess
// costs only time, because the claim checks everything itself.
func (t *term) expectsOnlyNew(lookAhead time.Duration) bool {
	for _, dueAt := range t.dueAt {
		if dueAt.Before(t.now.Add(lookAhead)) {
			return false
		}
	}
	switch t.wakeUp.reason {
	case ReasonStart, ReasonReconnect, ReasonBacklog: // many events may have piled up
		return false
	default:
		return len(t.gates.pauses) == 0
	}
}

// searches contains a function for each kind of waiting events. Each returns a search for at most limit of them, or nil if none is due.
var searches = [...]func(t *term, limit int) scanner.Search{
	func(t *term, limit int) scanner.Search { return t.skipped.search(t.now, limit) },
	(*term).searchHeld,
	(*term).searchGates,
	func(t *term, limit int) scanner.Search { return t.searchLane(scanner.ForTime, limit) },
	func(t *term, limit int) scanner.Search { return t.searchLane(scanner.ForSchedule, limit) },
	func(t *term, limit int) scanner.Search { return t.searchLane(scanner.ForCapacity, limit) },
}

// nextSearch returns a search for at most limit waiting events, or nil if none is due. The kinds of waiting events take turns.
func (t *term) nextSearch(limit int) scanner.Search {
	if t.gates.isPaused("") {
		return nil
	}
	limit = min(limit, waitingClaimSize)
	if len(t.skipped.events) >= maxSkipped { // any other search might find more events to skip
		return t.skipped.search(t.now, limit)
	}
	for range searches {
		t.lastSearch = (t.lastSearch + 1) % len(searches)
		if search := searches[t.lastSearch](t, limit); search != nil {
			return search
		}
	}
	return nil
}

func (t *term) searchHeld(limit int) scanner.Search {
	return t.keys.search(min(limit, t.roomForHeld()))
}

func (t *term) searchGates(limit int) scanner.Search {
	return t.gates.search(t.now, min(limit, t.roomForLowPriority()))
}

func (t *term) searchLane(lane scanner.WaitsFor, limit int) scanner.Search {
	dueAt, hasEvents := t.dueAt[lane]
	count := min(limit, t.roomForLowPriority())
	if !hasEvents || t.now.Before(dueAt) || count <= 0 {
		return nil
	}
	return scanner.LaneSearch{Lane: lane, Count: count}
}

// checkReplaced returns an error if an event has the id of one in flight, but is not the same: somebody has deleted and inserted it again,
// or has changed its status and redelivered it. The outcome of the old event must not count for the new one, so the term has to end.
func (t *term) checkReplaced(events []scanner.Claimed) error {
	for i := range events {
		e := &events[i]
		if f := t.inFlight[e.ID]; f != nil && (f.Sequence != e.Sequence || f.Redeliveries != e.Redeliveries) {
			return fmt.Errorf("%w: %s", errReplaced, e.ID)
		}
	}
	return nil
}

// handleClaim takes the events of a claim, and notes where to search next.
func (t *term) handleClaim(r *scanner.Request, claim *scanner.Claim) {
	t.setPauses(claim.Pauses)
	// The claim tells nothing of the events that are due later than it has looked.
	maps.DeleteFunc(t.dueAt, func(_ scanner.WaitsFor, dueAt time.Time) bool { return !dueAt.After(t.now.Add(r.LookAhead)) })
	for lane, dueIn := range claim.DueIn {
		t.dueAt[lane] = t.now.Add(dueIn)
	}
	t.adjustClaimSize(r, claim)
	switch search := r.Search.(type) {
	case scanner.GateSearch:
		t.gates.searched(search, claim)
	case scanner.KeySearch:
		t.keys.searched(search, claim)
	}

	t.skip(claim.Skipped) // before admitAll, so that the skipped events hold the later ones of their keys
	reason := t.reasonForNew()
	newEvents := t.admitAll(claim, reason)
	if ids, byID := r.Search.(scanner.IDSearch); byID {
		t.handleRetries(ids, claim) // after admitAll, so that the keys of these events are never free in between
	} else {
		t.planNextPoll(claim, newEvents, r.LookAhead)
	}

	if len(claim.Events) > 0 {
		t.opts.Metrics.InFlight.Set(float64(len(t.inFlight)))
		t.opts.Logger.Debug("claimed", "claim_id", claim.ID, "events", len(claim.Events), "wake", reason, "short", claim.IsShort)
	}
}

// adjustClaimSize sets the maximum number of events in the next claim.
func (t *term) adjustClaimSize(r *scanner.Request, claim *scanner.Claim) {
	found := len(claim.Events) + len(claim.Skipped)
	switch {
	case found == r.MaxEvents: // the claim was full
		t.claimSize = max(t.claimSize, 2*found)
	case claim.MoreNew || claim.MoreWaiting: // no more events fit the limit on bytes
		t.claimSize = max(2*found, 1)
	}
	t.claimSize = min(t.claimSize, t.opts.BatchSize)
}

// admitAll calls admit for each event of a claim, in the order of their sequence numbers. It returns how many of them were new, and gives
// these the reason reasonForNew.
func (t *term) admitAll(claim *scanner.Claim, reasonForNew Reason) (newEvents int) {
	for i := range claim.Events {
		e := &claim.Events[i]
		// An event in flight is claimed again if its lease has expired, or if somebody has set its status back. It is not sent again.
		if f := t.inFlight[e.ID]; f != nil {
			f.mark.ClaimID = claim.ID
			continue
		}
		f := &flight{Claimed: *e, mark: scanner.Mark{ID: e.ID, ClaimID: claim.ID}}
		switch e.WaitedFor {
		case scanner.ForRelay:
			f.reason = reasonForNew
			newEvents++
		case scanner.ForCapacity, scanner.ForResume:
			f.reason = ReasonBulk
		default:
			f.reason = ReasonDue
		}
		t.admit(f)
	}
	return newEvents
}

// admit decides whether a claimed event is sent, or has to wait.
func (t *term) admit(f *flight) {
	t.remember(f)
	switch {
	case f.Takeovers >= t.maxTakeovers():
		t.giveUp(f)
	case f.DueIn > 0:
		t.postpone(f)
	case f.key != nil && t.mustWaitForKey(f):
		t.letWait(f, scanner.ForKey, f.OrderingKey)
	case t.gates.isPaused(f.Type):
		t.letWait(f, scanner.ForResume, f.Type)
	case t.gates.isSilent(f.Type) && f.WaitedFor != scanner.ForDestination:
		t.letWait(f, scanner.ForDestination, f.Type)
	case f.key != nil:
		t.enqueue(f)
	default:
		t.sendable = append(t.sendable, f)
	}
}

// maxTakeovers returns the number of takeovers in a row that make an event DEAD.
func (t *term) maxTakeovers() int { return max(t.opts.Policy.MaxAttempts, minTakeovers) }
