package scanner

import (
	"context"
	"fmt"

	"github.com/google/uuid"
)

// ClaimedEvent identifies an event and the claim that it belongs to.
type ClaimedEvent struct{ ID, ClaimID uuid.UUID }

// RenewLeases extends the leases of events, so that no other relay takes them over. It also extends those of events whose outcome Mark
// could not write yet. If there are no events, it runs no statement.
func (s *Scanner) RenewLeases(ctx context.Context, events []ClaimedEvent) error {
	events = append(events, s.refused.claimedEvents()...)
	if len(events) == 0 {
		return nil
	}
	// If the database refuses to renew the lease of an event, the lease expires, and another relay sends the event again.
	ignore := func(ClaimedEvent, error) {}
	err := Bisect(ctx, events, func(ctx context.Context, events []ClaimedEvent) error {
		ids, claimIDs := make(uuids, len(events)), make(uuids, len(events))
		for i, e := range events {
			ids[i], claimIDs[i] = pgUUID(e.ID), pgUUID(e.ClaimID)
		}
		_, err := exec(ctx, s.query, s.statements.RenewLeases,
			namedArgs{"event_ids": ids, "claim_ids": claimIDs, "lease": s.opts.Lease, "claimed_by": s.db.presence.claimedBy()})
		return err
	}, ignore)
	if err != nil {
		return fmt.Errorf("renewing the leases of %d events: %w", len(events), err)
	}
	return nil
}
