package scanner

import (
	"context"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// claimWithoutRefused is called after a claim has failed with claimErr. It finds the events that are the cause, so that later claims leave
// them out, and claims the others. If no event is the cause, it returns claimErr. args contains the arguments of find_claimable.sql that
// describe the failed claim.
func (s *Scanner) claimWithoutRefused(ctx context.Context, limit Limit, claimErr error, args namedArgs) (Claim, error) {
	if isOutage(claimErr) {
		return Claim{}, claimErr
	}
	args["start"], args["max_attempts"], args["max_events"] = s.frontier.lowestSequence(), s.opts.MaxAttempts, limit.Events
	candidates, err := queryAll(ctx, s.query, func(row pgx.CollectableRow) (refusedEvent, error) {
		found, err := pgx.RowToStructByName[struct {
			ID       uuid.UUID
			Sequence int64
		}](row)
		return refusedEvent{operation: claiming, id: found.ID, sequence: found.Sequence}, err
	}, s.statements.FindClaimable, args)
	if err != nil || len(candidates) == 0 {
		return Claim{}, claimErr
	}
	claim, ok := s.claimByID(ctx, limit, candidates)
	if !ok && len(claim.Events)+len(claim.HeldKeys) == 0 {
		return Claim{}, claimErr
	}
	return claim, nil
}

// retryRefusedClaims tries again to claim the refused events whose next try is due.
func (s *Scanner) retryRefusedClaims(ctx context.Context, limit Limit) (claim Claim) {
	if due := s.refused.dueForRetry(claiming); len(due) > 0 {
		claim, _ = s.claimByID(ctx, limit, due) // after an outage the caller's own claim fails, too
	}
	return claim
}

// claimByID claims as many of the events as limit allows, and remembers those that the database refuses. ok is false if the database is not
// available, or if there is no room to remember an event. Even then some events may have been claimed.
func (s *Scanner) claimByID(ctx context.Context, limit Limit, events []refusedEvent) (claim Claim, ok bool) {
	claim, ok = Claim{ID: uuid.New(), More: true}, true
	err := Bisect(ctx, events, func(ctx context.Context, events []refusedEvent) error {
		if limit.Events <= 0 || limit.Bytes <= 0 {
			return nil
		}
		ids := make([]uuid.UUID, len(events))
		for i := range events {
			ids[i] = events[i].id
		}
		part, err := s.claim(ctx, claim.ID, s.statements.ClaimByID, limit, namedArgs{"event_ids": pgUUIDs(ids)}, columns{})
		if err != nil {
			return err
		}
		if part.More { // otherwise the unchanged events no longer exist, or another relay has claimed them
			ids = part.changedIDs
		}
		s.refused.remove(ids...)
		limit.Events -= len(part.Events)
		for i := range part.Events {
			limit.Bytes -= int64(part.Events[i].Size())
		}
		claim.Events, claim.HeldKeys = append(claim.Events, part.Events...), append(claim.HeldKeys, part.HeldKeys...)
		return nil
	}, func(e refusedEvent, err error) { ok = s.refused.add(e, err) && ok })
	slices.SortFunc(claim.Events, bySequence)
	return claim, ok && err == nil
}

// refusedNewIDs returns the ids of the refused events that a claim of new events would meet.
func (s *Scanner) refusedNewIDs() uuids {
	start := max(s.frontier.lowestSequence(), 1)
	return s.refused.ids(func(e *refusedEvent) bool { return e.operation == claiming && e.sequence >= start })
}

// refusedDueIDs returns the ids of the refused events that a claim of due events would meet.
func (s *Scanner) refusedDueIDs() uuids {
	return s.refused.ids(func(e *refusedEvent) bool { return e.operation == claiming && e.sequence == 0 })
}
