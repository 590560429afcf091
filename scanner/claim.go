package scanner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

// Limit is the maximum size of a claim. Bytes limits the total size of payloads and headers, but a single event is claimed even if it is
// larger.
type Limit struct {
	Events int
	Bytes  int64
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

// pollRow is the first row that claim_fresh.sql returns. It describes the database at the time of the claim. claim_notified.sql returns
// only some of its columns.
type pollRow struct {
	highestHeld           *int64   // highest sequence number of the events whose keys are in Claim.HeldKeys; nil if there are none
	snapshot              snapshot // which transactions had ended
	transactionsAboveXmax int64    // number of open transactions that the snapshot does not list, because their ids are too high
	lastSequence          *int64   // last sequence number that was assigned to an event; nil if there is none, or if it was not read
	secondsUntilDue       *float64 // seconds until the next retry or scheduled event is due; nil if there is none
	lowestUnpublished     *int64   // lowest sequence number in the index of new events; nil if the claim did not search it from the start
}

// MaxQuickClaim is the maximum number of events that ClaimNotified claims with its quick statement, claim_notified.sql.
const MaxQuickClaim = 2

// maxQuickClaimDistance limits how many sequence numbers the quick statement of ClaimNotified searches again. Usually a claim starts where
// the last one ended. But while a transaction is open that may still commit earlier events, the quick statement has to start before them.
// If it would have to start too far back, ClaimFresh is quicker.
const maxQuickClaimDistance = 1000

// ClaimNotified does the same as ClaimFresh, but takes less time if there are only one or two new events, as is usual after a notification.
// If its quick statement can't be used, or finds nothing, it calls ClaimFresh.
func (s *Scanner) ClaimNotified(ctx context.Context, limit Limit) (Claim, DatabaseState, error) {
	s.resetFrontiersIfRequested()
	start := s.frontier.lowestSequence()
	canBeQuick := limit.Events >= MaxQuickClaim && start >= s.frontier.nextSequence-maxQuickClaimDistance &&
		!s.frontier.hasLongTransaction() && s.refusedClaims.count() == 0
	if !canBeQuick {
		return s.ClaimFresh(ctx, false, limit)
	}
	began := time.Now()
	claim := Claim{ID: uuid.New()}
	var poll pollRow
	args := []any{pgUUID(claim.ID), s.opts.Lease.Seconds(), start, s.dueFrontier.lookback(), limit.Bytes}
	err := s.query(ctx, s.statements.ClaimNotified, args, func(rows pgx.Rows) (err error) {
		claim.Events, err = readEvents(rows, []any{
			&poll.snapshot.xmin, &poll.snapshot.xmax, &poll.snapshot.openXIDs, &poll.transactionsAboveXmax, &poll.secondsUntilDue,
		})
		return err
	})
	switch {
	case err != nil && isOutage(err):
		return Claim{}, DatabaseState{}, s.handleClaimError(err)
	case err != nil || len(claim.Events) == 0:
		return s.ClaimFresh(ctx, false, limit)
	}
	claim.More = len(claim.Events) == MaxQuickClaim
	return claim, s.advanceFrontiers(&claim, began, &poll), nil
}

// ClaimFresh claims new events, that is, events that were never claimed before, in the order of their sequence numbers. It searches from
// the frontier, which is where the last claim ended, or from the start of the index if fromStart is true. If ClaimFresh returns an error,
// it has usually claimed nothing. But if the connection was lost before the answer arrived, events may have been claimed, and can be
// claimed again when their lease expires.
func (s *Scanner) ClaimFresh(ctx context.Context, fromStart bool, limit Limit) (Claim, DatabaseState, error) {
	s.resetFrontiersIfRequested()
	if claim := s.retryRefusedClaims(ctx, limit); len(claim.Events)+len(claim.HeldKeys) > 0 {
		return claim, DatabaseState{}, nil
	}
	start, lowestSequence, dueLookback, began := s.frontier.nextSequence, s.frontier.lowestSequence(), s.dueFrontier.lookback(), time.Now()
	if fromStart {
		start, lowestSequence, dueLookback = 0, 0, maxLookback
	}
	openXIDs, lowestSequences, openLookbacks := s.frontier.searchStarts()
	limit.Events = min(limit.Events, s.candidateLimit.max)
	var poll pollRow
	claim, candidateCount, err := s.claim(ctx, uuid.New(), s.statements.ClaimFresh, []any{
		limit.Events, limit.Bytes, start, openXIDs, lowestSequences, dueLookback, openLookbacks, s.refusedFreshIDs(lowestSequence),
	}, &poll.highestHeld, &poll.snapshot.xmin, &poll.snapshot.xmax, &poll.snapshot.openXIDs, &poll.transactionsAboveXmax, &poll.lastSequence,
		&poll.secondsUntilDue, &poll.lowestUnpublished)
	if err = s.finishClaim(&claim, limit, candidateCount, err); err != nil {
		claim, err = s.claimOneByOne(ctx, limit, err, true, lowestSequence, false)
		return claim, DatabaseState{}, err
	}
	if s.sequenceWasReset(poll.lastSequence) && len(claim.Events) == 0 {
		s.frontier = newFrontier()
		return s.ClaimFresh(ctx, fromStart, limit)
	}
	state := s.advanceFrontiers(&claim, began, &poll)
	if start == 0 {
		s.lowestUnpublished.Store(s.frontier.nextSequence)
		if poll.lowestUnpublished != nil {
			s.lowestUnpublished.Store(*poll.lowestUnpublished)
		}
	}
	return claim, state, nil
}

// DueState says what the caller can do if ClaimDue has found no events to claim. If it has found some, both fields are false.
type DueState struct {
	HasExpired  bool // whether the lease of some events has expired; call ExpireLeases to take them over
	HasSuspects bool // whether there are suspects, that is, events that may have killed their relay; call ClaimDue with suspects = true
}

// ClaimDue claims events that are due: retries, scheduled events, and events that were handed back after an outage.
//
// A suspect is an event that may have killed the relays that tried to publish it: its lease has expired twice, or once with only one
// attempt left. If suspects is true, ClaimDue claims one suspect, so that the caller can publish it alone. If it is false, ClaimDue claims
// only other events.
func (s *Scanner) ClaimDue(ctx context.Context, suspects bool, limit Limit) (claim Claim, state DueState, err error) {
	if suspects {
		limit.Events = 1
	}
	limit.Events = min(limit.Events, s.candidateLimit.max)
	claim, candidateCount, err := s.claim(ctx, uuid.New(), s.statements.ClaimDue, []any{
		limit.Events, limit.Bytes, s.opts.MaxAttempts, suspects, s.dueFrontier.lookback(), s.refusedDueIDs(),
	}, &state.HasExpired, &state.HasSuspects)
	if err = s.finishClaim(&claim, limit, candidateCount, err); err != nil {
		claim, err = s.claimOneByOne(ctx, limit, err, false, 0, suspects)
		return claim, DueState{}, err
	}
	return claim, state, nil
}

// claim executes a statement that claims events. args are its arguments after the claim's id and the lease. columns are targets for the
// columns of the first row after the number of candidates and the held keys. The candidates are the events that the statement has found and
// locked; it claims only some of them if they exceed its limit of bytes. If it has changed none of them, a trigger has prevented it, and
// claim returns errUnchanged.
func (s *Scanner) claim(
	ctx context.Context, id uuid.UUID, text string, args []any, columns ...any,
) (claim Claim, candidateCount int, err error) {
	claim.ID = id
	err = s.query(ctx, text, append([]any{pgUUID(id), s.opts.Lease.Seconds()}, args...), func(rows pgx.Rows) (err error) {
		claim.Events, err = readClaim(rows, append([]any{&candidateCount, &claim.HeldKeys}, columns...))
		return err
	})
	if err == nil && candidateCount > 0 && len(claim.Events)+len(claim.HeldKeys) == 0 {
		err = errUnchanged
	}
	return claim, candidateCount, err
}

// finishClaim sets claim.More after a claim, and adjusts the limits of the next one. candidateCount and err are results of the method
// claim.
func (s *Scanner) finishClaim(claim *Claim, limit Limit, candidateCount int, err error) error {
	changedCount := len(claim.Events) + len(claim.HeldKeys)
	s.candidateLimit.adjust(limit, changedCount, candidateCount, err)
	if err != nil {
		return err
	}
	s.recordClaim(changedCount)
	claim.More = candidateCount == limit.Events || changedCount < candidateCount
	return nil
}

// recordClaim records that a claim succeeded. count is the number of events that it changed.
func (s *Scanner) recordClaim(count int) {
	s.failedClaims = 0
	if count > 0 {
		s.refusedClaims.recordAccepted()
	}
}

// handleClaimError wraps the error of a claim. If the claim timed out, the connection to the server is probably lost, so handleClaimError
// also closes the pool's other connections.
func (s *Scanner) handleClaimError(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		s.pool.Reset()
	}
	return fmt.Errorf("claiming events: %w", err)
}

// resetFrontiersIfRequested makes the next claim search both indexes from their start, if SearchFromStart was called.
func (s *Scanner) resetFrontiersIfRequested() {
	if s.searchFromStart.Swap(false) {
		s.frontier = newFrontier()
		s.lowestUnpublished.Store(0)
		s.dueFrontier.set(time.Time{})
	}
}

// sequenceWasReset reports whether the last value of the sequence is lower than one that an earlier claim has seen. This happens after
// `truncate ... restart identity`, if the schema was created again, or if events were copied into the table without setting the sequence.
func (s *Scanner) sequenceWasReset(lastSequence *int64) bool {
	return lastSequence != nil && *lastSequence < max(s.frontier.lastAssigned, s.frontier.assignedBeforeSnapshot)
}

// advanceFrontiers stores where the next claim has to start its search. It is called after each claim of new events. startedAt is when the
// claim started, and poll is the first row of its result.
func (s *Scanner) advanceFrontiers(claim *Claim, startedAt time.Time, poll *pollRow) DatabaseState {
	var highestChanged, lastSequence int64
	if n := len(claim.Events); n > 0 {
		highestChanged = claim.Events[n-1].Sequence
	}
	if poll.highestHeld != nil {
		highestChanged = max(highestChanged, *poll.highestHeld)
	}
	if poll.lastSequence != nil {
		lastSequence = *poll.lastSequence
	}
	if s.sequenceWasReset(poll.lastSequence) {
		s.frontier = newFrontier()
	}
	s.frontier.advance(startedAt, poll.snapshot, poll.transactionsAboveXmax, lastSequence, highestChanged, claim.More)
	s.claimedEnd.Store(s.frontier.claimedEnd(claim.More))
	state, earliestDue := DatabaseState{Xmin: poll.snapshot.xmin}, s.frontier.lastClaimAt
	if poll.secondsUntilDue != nil {
		untilDue := event.ToDuration(*poll.secondsUntilDue)
		state.NextDue = &untilDue
		// Count from the start of the claim, because its answer may have taken seconds to arrive. If due were too late, later claims would not
		// find the event.
		if due := startedAt.Add(untilDue); due.Before(earliestDue) {
			earliestDue = due
		}
	}
	s.dueFrontier.set(earliestDue)
	return state
}
