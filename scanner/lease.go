package scanner

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

// ClaimedEvent identifies an event and the claim that it belongs to.
type ClaimedEvent struct{ ID, ClaimID uuid.UUID }

// RenewLeases extends the leases of events, so that no other relay takes them over. It also extends those of events whose outcome Mark
// could not write yet.
func (s *Scanner) RenewLeases(ctx context.Context, events []ClaimedEvent) error {
	events = append(events, s.refused.claimedEvents()...)
	// If the database refuses to renew the lease of an event, the lease expires, and another relay sends the event again.
	ignore := func(ClaimedEvent, error) {}
	err := Bisect(ctx, events, func(ctx context.Context, events []ClaimedEvent) error {
		ids, claimIDs := make(uuids, len(events)), make(uuids, len(events))
		for i, e := range events {
			ids[i], claimIDs[i] = pgUUID(e.ID), pgUUID(e.ClaimID)
		}
		_, err := exec(ctx, s.query, s.statements.RenewLeases, namedArgs{"event_ids": ids, "claim_ids": claimIDs, "lease": s.opts.Lease})
		return err
	}, ignore)
	if err != nil {
		return fmt.Errorf("renewing the leases of %d events: %w", len(events), err)
	}
	return nil
}

// ExpiredEvent is an event that ExpireLeases has taken over, because its lease had expired.
type ExpiredEvent struct {
	ID          uuid.UUID
	Type        string `db:"event_type"`
	AggregateID string
	Attempts    int
	Status      event.Status // the new status: FAILED, so that it is retried at once, or DEAD
}

const (
	// maxExpired is the maximum number of events that one call of ExpireLeases takes over.
	maxExpired = 2000
	// maxSearchedDue is the number of events in each lane among which it searches. Claims take the first ones, so later ones are not claimed.
	maxSearchedDue = 10_000
)

// ExpireLeases takes over events whose lease has expired, because their relay died or was stopped. It returns these events, at most 2,000
// in one call.
func (s *Scanner) ExpireLeases(ctx context.Context) ([]ExpiredEvent, error) {
	ids, err := s.findExpired(ctx)
	if err != nil || len(ids) == 0 {
		return nil, err
	}
	var expired []ExpiredEvent
	err = Bisect(ctx, ids, func(ctx context.Context, ids []uuid.UUID) error {
		batch, err := queryAll(ctx, s.query, pgx.RowToStructByName[ExpiredEvent], s.statements.ExpireLeases,
			namedArgs{"event_ids": pgUUIDs(ids), "max_attempts": s.opts.MaxAttempts})
		expired = append(expired, batch...)
		return err
	}, func(id uuid.UUID, err error) { s.refused.add(refusedEvent{operation: takingOver, id: id}, err) })
	for i := range expired {
		s.refused.remove(expired[i].ID)
	}
	if err != nil {
		return expired, fmt.Errorf("taking over events whose lease has ended: %w", err)
	}
	return expired, nil
}

// findExpired returns the ids of the events whose lease has expired. It leaves out events whose outcome this relay could not write yet. It
// also leaves out events that the database has refused to change, if their next try is not due yet.
func (s *Scanner) findExpired(ctx context.Context) ([]uuid.UUID, error) {
	now := time.Now()
	skipIDs := s.refused.ids(func(e *refusedEvent) bool {
		return e.operation == marking || e.operation == takingOver && now.Before(e.nextTryAt)
	})
	f := s.sharedFrontier.Load()
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	found, err := queryAll(ctx, s.query, rowToID, s.statements.FindExpired, f.withLanes(namedArgs{
		"oldest": f.oldest, "end": f.claimedEnd, "max_searched": maxSearchedDue, "max_events": maxExpired, "skip_ids": skipIDs,
	}))
	if err != nil {
		return nil, fmt.Errorf("looking for expired leases: %w", err)
	}
	for _, e := range s.refused.dueForRetry(takingOver) {
		if !slices.Contains(found, e.id) { // the event has changed since, and need not be taken over any more
			s.refused.remove(e.id)
		}
	}
	return found, nil
}
