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
	events = append(events, s.refusedMarks.claimedEvents()...)
	// If the database refuses to renew the lease of an event, the lease expires, and another relay sends the event again.
	ignore := func(ClaimedEvent, error) {}
	err := Bisect(ctx, events, 0, func(ctx context.Context, events []ClaimedEvent) error {
		ids, claimIDs := make(uuids, len(events)), make(uuids, len(events))
		for i, e := range events {
			ids[i], claimIDs[i] = pgUUID(e.ID), pgUUID(e.ClaimID)
		}
		_, err := exec(ctx, s.query, s.statements.RenewLeases, ids, claimIDs, s.opts.Lease.Seconds())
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
	Type        string
	AggregateID string
	Attempts    int
	Status      event.Status // the new status: FAILED, so that it is retried at once, or DEAD
}

// maxExpiredPerIndex is the maximum number of rows that ExpireLeases reads in one call from each of the two indexes of unpublished events.
const maxExpiredPerIndex = 1000

// ExpireLeases takes over events whose lease has expired, because their relay died or was stopped. It returns these events, at most 2,000
// in one call.
func (s *Scanner) ExpireLeases(ctx context.Context) ([]ExpiredEvent, error) {
	ids, err := s.findExpired(ctx)
	if err != nil || len(ids) == 0 {
		return nil, err
	}
	var expired []ExpiredEvent
	err = Bisect(ctx, ids, 0, func(ctx context.Context, ids []uuid.UUID) error {
		batch, err := queryAll(ctx, s.query, func(row pgx.CollectableRow) (e ExpiredEvent, err error) {
			err = row.Scan((*[16]byte)(&e.ID), &e.Type, &e.AggregateID, &e.Attempts, &e.Status)
			return e, err
		}, s.statements.ExpireLeases, pgUUIDs(ids), s.opts.MaxAttempts)
		expired = append(expired, batch...)
		return err
	}, func(id uuid.UUID, err error) { s.refusedTakeovers.add(refusedEvent{id: id}, err) })
	for i := range expired {
		s.refusedTakeovers.remove(expired[i].ID)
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
	skipIDs := append(s.refusedMarks.ids(func(*refusedEvent) bool { return true }),
		s.refusedTakeovers.ids(func(e *refusedEvent) bool { return now.Before(e.nextTryAt) })...)
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	found, err := queryAll(ctx, s.query, rowToID, s.statements.FindExpired,
		s.claimedEnd.Load(), maxExpiredPerIndex, s.lowestUnpublished.Load(), s.dueFrontier.lookback(), skipIDs)
	if err != nil {
		return nil, fmt.Errorf("looking for expired leases: %w", err)
	}
	for _, e := range s.refusedTakeovers.dueForRetry() {
		if !slices.Contains(found, e.id) { // the event has changed since, and need not be taken over any more
			s.refusedTakeovers.remove(e.id)
		}
	}
	return found, nil
}
