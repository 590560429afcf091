package scanner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype/zeronull"

	"github.com/outbox-relay/outbox-relay/event"
)

// Limit is the maximum size of a claim. Bytes limits the total size of payloads and headers, but a single event is claimed even if it is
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
	Xmin    uint64         // all transactions with a lower id (xid) have ended
	NextDue *time.Duration // time until the next retry or scheduled event is due; 0 or negative if it is due now, nil if there is none
}

// ClaimNew claims new events in the order of their sequence numbers. It searches from the frontier, which is where the last claim ended, or
// from the start of the index if fromStart is true. If ClaimNew returns an error, it has usually claimed nothing. But if the connection was
// lost before the answer arrived, events may have been claimed, and can be claimed again when their lease expires.
func (s *Scanner) ClaimNew(ctx context.Context, fromStart bool, limit Limit) (Claim, DatabaseState, error) {
	if s.searchFromStart.Swap(false) {
		s.setFrontier(frontier{})
	}
	if fromStart {
		s.frontier.nextSequence, s.frontier.oldest, s.frontier.due = 0, 0, timePosition{}
	}
	if claim := s.retryRefusedClaims(ctx, limit); len(claim.Events)+len(claim.HeldKeys) > 0 {
		return claim, DatabaseState{}, nil
	}
	f, skipIDs := &s.frontier, s.refusedNewIDs()
	var p poll
	var snapshotText string
	var nextDueAt *time.Time
	result, err := s.claim(ctx, uuid.New(), s.statements.ClaimNew, limit, f.withOpenTransactions(f.withDue(namedArgs{
		"start": f.nextSequence, "oldest": f.oldest, "skip_ids": skipIDs, "due_within": cmp.Or(limit.DueWithin, 100*365*24*time.Hour),
	})), columns{
		"now": &p.now, "snapshot": &snapshotText, "above_xmax": &p.aboveXmax, "last_sequence": (*zeronull.Int8)(&p.lastSequence),
		"oldest": (*zeronull.Int8)(&p.oldest), "due_from": (*zeronull.Timestamptz)(&p.due.time), "due_sequence": (*zeronull.Int8)(&p.due.sequence),
		"next_due_at": &nextDueAt,
	})
	if err == nil {
		p.snapshot, err = parseSnapshot(snapshotText)
	}
	if err != nil {
		claim, err := s.claimWithoutRefused(ctx, limit, err, namedArgs{"new": true, "suspects": false, "skip_ids": skipIDs})
		if err != nil {
			s.frontier = *s.sharedFrontier.Load() // so that a search from the start that has timed out does not delay the next claim
		}
		return claim, DatabaseState{}, err
	}
	p.highestChanged, p.limited = result.highestSequence, result.More
	if f.isAheadOf(&p) {
		s.setFrontier(frontier{})
		if len(result.changedIDs) == 0 {
			return s.ClaimNew(ctx, fromStart, limit)
		}
		result.More = true
	} else {
		s.setFrontier(f.after(&p))
	}
	state := DatabaseState{Xmin: p.snapshot.xmin, NextDue: result.nextDue}
	if nextDueAt != nil {
		state.NextDue = shorter(state.NextDue, nextDueAt.Sub(p.now))
	}
	return result.Claim, state, nil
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

// ClaimDue claims events whose time has come: scheduled ones, retries, redeliveries, and held events that were released.
//
// A suspect is an event that may have killed the relays that tried to publish it: its lease has expired twice, or once with only one
// attempt left. If suspects is true, ClaimDue claims one suspect, so that the caller can publish it alone. If it is false, ClaimDue claims
// only other events, and hasSuspects reports whether only suspects are left.
func (s *Scanner) ClaimDue(ctx context.Context, suspects bool, limit Limit) (claim Claim, hasSuspects bool, err error) {
	if suspects {
		limit.Events = 1
	}
	skipIDs := s.refusedDueIDs()
	result, err := s.claim(ctx, uuid.New(), s.statements.ClaimDue, limit,
		s.frontier.withDue(namedArgs{"suspects": suspects, "max_attempts": s.opts.MaxAttempts, "skip_ids": skipIDs}),
		columns{"has_suspects": &hasSuspects})
	if err != nil {
		claim, err = s.claimWithoutRefused(ctx, limit, err, namedArgs{"new": false, "suspects": suspects, "skip_ids": skipIDs})
		return claim, false, err
	}
	return result.Claim, hasSuspects, nil
}

// claim executes a statement that claims events. args and summary contain the arguments and columns that only this statement has. If the
// statement has found events but changed none, a trigger has prevented it, and claim returns errUnchanged.
func (s *Scanner) claim(ctx context.Context, id uuid.UUID, statement string, limit Limit, args namedArgs, summary columns) (result claimResult, err error) {
	limit.Events = min(limit.Events, s.candidateLimit.max)
	args["claim_id"], args["lease"], args["max_events"], args["max_bytes"] = pgUUID(id), s.opts.Lease, limit.Events, limit.Bytes
	var candidates int
	summary["candidates"] = &candidates
	err = s.query(ctx, statement, args, func(rows pgx.Rows) (err error) {
		result, err = readClaim(rows, summary)
		return err
	})
	changed := len(result.changedIDs)
	if err == nil && candidates > 0 && changed == 0 {
		err = errUnchanged
	}
	s.candidateLimit.adjust(limit, changed, candidates, err)
	if errors.Is(err, context.DeadlineExceeded) {
		s.pool.Reset() // because the other connections are probably lost, too
	}
	if err != nil {
		return claimResult{}, fmt.Errorf("claiming events: %w", err)
	}
	if changed > 0 {
		s.refused.recordAccepted(claiming)
	}
	s.sampleBusyKeys(result.Events)
	result.ID, result.More = id, candidates == limit.Events || changed < candidates
	return result, nil
}
