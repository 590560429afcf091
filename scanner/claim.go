package scanner

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype/zeronull"

	"github.com/outbox-relay/outbox-relay/event"
)

// Limit is the maximum size of a claim. Bytes limits the total size of the events (Event.Size), but a single event is claimed even if it is
// larger.
type Limit struct {
	Events int
	Bytes  int64

	// DueWithin is how far ahead ClaimNew searches for the next due event; 0 means a hundred years.
	DueWithin time.Duration
}

// Claim is the result of a claim: events that are reserved for this relay until their lease expires.
type Claim struct {
	ID     uuid.UUID
	Events []event.Event // in the order of their sequence numbers
	More   bool          // whether there may be more events to claim, because the limit was reached

	// An event can't be claimed while an earlier one with the same ordering key is unfinished. HeldKeys contains the ordering keys of such
	// events. The caller must pass them to Release, because the earlier event may have been finished while the claim ran.
	HeldKeys []string
}

// DatabaseState is information about the database that a claim of new events returns together with the events.
type DatabaseState struct {
	DueLanes  []Lane         // the lanes with events that ClaimDue can claim now
	NextDue   *time.Duration // time until the next event of another lane is due; nil if there is none
	MayResume bool           // whether events may wait for a pause that has ended; if so, call ResumeEvents

	MayHaveClaims     bool // whether any relay may have claimed events; if so, call TakeOver
	MayHaveLostWrites bool // whether this is the first claim after the start, a crash of the server or a fail-over; if so, call Sweep

	LastSequence int64 // the highest sequence number that was assigned, also by open transactions
}

// ClaimNew claims new events in the order of their sequence numbers. It searches from the frontier, which is where the last claim ended, or
// from the start of the index if fromStart is true. If ClaimNew returns an error, it has usually claimed nothing. But if the connection was
// lost before the answer arrived, events may have been claimed. TakeOver hands them back.
func (s *Scanner) ClaimNew(ctx context.Context, fromStart bool, limit Limit) (Claim, DatabaseState, error) {
	if epoch := s.db.epoch.Load(); s.epoch.Swap(epoch) != epoch {
		s.setFrontier(frontier{})
	}
	if fromStart {
		s.frontier.nextSequence, s.frontier.oldest, s.frontier.due = 0, 0, lanePositions{}
	}
	if found := s.scanned.Swap(nil); found != nil {
		s.frontier.moveBack(found)
	}
	if claim := s.retryRefusedClaims(ctx, limit); len(claim.Events)+len(claim.HeldKeys) > 0 {
		return claim, DatabaseState{}, nil
	}
	f, skipIDs := &s.frontier, s.refusedNewIDs()
	var p poll
	var snapshotText string
	var heads []laneHead
	var pauses string
	var state DatabaseState
	result, err := s.claim(ctx, uuid.New(), s.statements.ClaimNew, limit, f.withOpenTransactions(f.withLanes(namedArgs{
		"start": f.nextSequence, "oldest": f.oldest, "skip_ids": skipIDs, "due_within": cmp.Or(limit.DueWithin, 100*365*24*time.Hour),
	})), columns{
		"now": &p.now, "snapshot": &snapshotText, "above_xmax": &p.aboveXmax, "last_sequence": (*zeronull.Int8)(&p.lastSequence),
		"oldest": (*zeronull.Int8)(&p.oldest), "lanes": &heads, "pauses": (*zeronull.Text)(&pauses), "has_paused_events": &state.MayResume,
		"sequence_file": &p.sequenceFile,
	})
	if err == nil {
		p.snapshot, err = parseSnapshot(snapshotText)
	}
	if err != nil {
		claim, err := s.claimWithoutRefused(ctx, limit, err, f.withLane(ClaimLane, namedArgs{"new": true, "suspects": false, "skip_ids": skipIDs}))
		if err != nil {
			s.frontier = *s.sharedFrontier.Load() // so that a search from the start that has timed out does not delay the next claim
		}
		return claim, DatabaseState{}, err
	}
	p.highestChanged, p.limited = result.highestSequence, result.More
	state.NextDue, state.LastSequence = result.nextDue, p.lastSequence
	state.MayHaveClaims, state.MayHaveLostWrites = p.oldest > 0, f.polledAt.IsZero()
	p.due = firstPositions(heads)
	state.addLanes(heads, p.now)
	if f.isAheadOf(&p) {
		s.setFrontier(frontier{})
		if len(result.changedIDs) == 0 {
			return s.ClaimNew(ctx, fromStart, limit)
		}
		result.More = true
	} else {
		s.setFrontier(f.after(&p))
	}
	state.MayResume = state.MayResume || pauses != s.pauses
	s.pauses = pauses
	if !result.More && len(state.DueLanes) == 0 {
		s.usage.hasBacklog.Store(false)
	}
	return result.Claim, state, nil
}

// maxNotified is the number of new events from which on ClaimNotified leaves them to ClaimNew.
const maxNotified = 8

// ClaimNotified is a shortcut for the few ordinary events that wait after a notification. In any other case it claims nothing, and the caller
// has to call ClaimNew at once. Otherwise it has to do so soon, because ClaimNotified neither moves the frontier nor looks for due events.
// It returns an error only for an outage.
func (s *Scanner) ClaimNotified(ctx context.Context, limit Limit) (Claim, error) {
	limit.Events = min(limit.Events, maxNotified)
	result, err := s.claim(ctx, uuid.New(), s.statements.ClaimNotified, limit, namedArgs{"start": s.frontier.nearStart()}, nil)
	if err != nil && isOutage(err) {
		return Claim{}, err
	}
	return result.Claim, nil
}

// addLanes sets DueLanes and NextDue.
func (state *DatabaseState) addLanes(heads []laneHead, now time.Time) {
	for _, head := range heads {
		state.MayHaveClaims = state.MayHaveClaims || !head.Time.After(now)
		switch {
		case head.NextDueAt == nil:
		case head.NextDueAt.After(now):
			state.NextDue = shorter(state.NextDue, head.NextDueAt.Sub(now))
		default:
			state.DueLanes = append(state.DueLanes, head.lane())
		}
	}
}

func (s *Scanner) setFrontier(f frontier) {
	s.frontier = f
	s.sharedFrontier.Store(&f)
}

// shorter returns the shorter of two durations, or b if a is nil.
func shorter(a *time.Duration, b time.Duration) *time.Duration {
	if a != nil && *a < b {
		return a
	}
	return &b
}

// ClaimDue claims the events of a lane whose time has come.
//
// A suspect is an event that may have killed the relays that tried to publish it: it was taken over twice, or once with only one
// attempt left. If suspects is true, ClaimDue claims one suspect, so that the caller can publish it alone. If it is false, ClaimDue claims
// only other events, and hasSuspects reports whether only suspects are left.
func (s *Scanner) ClaimDue(ctx context.Context, lane Lane, suspects bool, limit Limit) (claim Claim, hasSuspects bool, err error) {
	if suspects {
		limit.Events = 1
	}
	skipIDs := s.refusedDueIDs()
	var pauses string
	result, err := s.claim(ctx, uuid.New(), s.statements.ClaimDue, limit,
		s.frontier.withLane(lane, namedArgs{"suspects": suspects, "max_attempts": s.opts.MaxAttempts, "skip_ids": skipIDs}),
		columns{"has_suspects": &hasSuspects, "pauses": (*zeronull.Text)(&pauses)})
	if err != nil {
		claim, err = s.claimWithoutRefused(ctx, limit, err, s.frontier.withLane(lane, namedArgs{"new": false, "suspects": suspects, "skip_ids": skipIDs}))
		return claim, false, err
	}
	if pauses != s.pauses { // a pause may end again before ClaimNew sees it, so make sure that ClaimNew finds a difference
		s.pauses = "changed"
	}
	return result.Claim, hasSuspects, nil
}

// claim executes a statement that claims events. args and summary contain the arguments and columns that only this statement has.
func (s *Scanner) claim(ctx context.Context, id uuid.UUID, statement string, limit Limit, args namedArgs, summary columns) (result claimResult, err error) {
	limit.Events = min(limit.Events, s.candidateLimit.max)
	args["claim_id"], args["lease"], args["max_events"], args["max_bytes"] = pgUUID(id), s.opts.Lease, limit.Events, limit.Bytes
	args["max_event_bytes"] = s.opts.MaxEventBytes
	args["claimed_by"] = s.db.presence.claimedBy()
	s.inFlight.beginClaim(id)
	defer func() { s.inFlight.endClaim(result.Events) }()
	err = s.query(ctx, statement, args, func(rows pgx.Rows) (err error) {
		result, err = readClaim(rows, summary)
		return err
	})
	changed, candidates := len(result.changedIDs), result.candidates
	s.candidateLimit.adjust(limit, changed, candidates, err)
	if err != nil {
		return claimResult{}, fmt.Errorf("claiming events: %w", err)
	}
	s.usage.isLocked.Store(false) // other statements may succeed in spite of the lock
	if changed > 0 {
		s.refused.recordAccepted(claiming)
		if s.db.sharing != nil {
			s.db.sharing.pins.claimedAt.Store(new(time.Now()))
		}
	}
	for i := range result.Events {
		result.Events[i].Outbox = s.opts.Name
	}
	s.sampleBusyKeys(result.Events)
	result.ID, result.More = id, candidates == limit.Events || changed < candidates
	if result.More {
		s.usage.hasBacklog.Store(true)
	}
	return result, nil
}
