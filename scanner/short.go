package scanner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

// maxShortClaim is the maximum number of events in a short claim. With more, the start of the general statement hardly matters.
const maxShortClaim = 32

// claimShort tries to claim the new events with short_claim.sql, which is quicker than claim.sql. If ok is true, the result is
// the one that claim.sql would have had. If not, something is unusual, and nothing was claimed.
func (s *Scanner) claimShort(ctx context.Context, f *Frontier, r *Request) (claim Claim, ok bool, err error) {
	lanes, ok := f.commonLanePosition()
	if !ok {
		return Claim{}, false, nil
	}
	claim, args := s.newClaim(f, r)
	maxEvents := min(r.MaxEvents, maxShortClaim)
	args["max_events"] = maxEvents
	args["max_event_bytes"] = min(r.MaxBytes/int64(maxEvents), int64(s.opts.MaxEventBytes))
	args["lanes_time"] = lanes.searchTime()

	seen := summaryRow{isOwner: true} // the statement returns rows only while the term goes on
	var found int
	err = s.queryClaim(ctx, s.statements.ShortClaim, args, func(rows pgx.Rows) (err error) {
		summary := seen.columns()
		summary["found"] = &found
		claim.Events, err = s.readClaim(rows, summary)
		return err
	})
	switch {
	case IsRefusal(err) || errors.Is(err, pgx.ErrNoRows):
		return Claim{}, false, nil
	case err != nil:
		return Claim{}, false, err
	case len(claim.Events) < found: // a trigger has kept an event unchanged, and the others must not overtake it
		return Claim{}, false, s.undoClaim(ctx, r.Term, &claim)
	}
	if err := f.check(&seen); err != nil {
		return Claim{}, false, err
	}
	if found > 0 {
		seen.highestClaimed = claim.Events[found-1].Sequence
	}
	f.advance(&seen)
	claim.LastSequence = seen.lastSequence
	claim.IsShort = true
	return claim, true, nil
}

// undoClaim makes the events of a claim new again, and takes their attempt back. If that fails, the term has to end, so IsRefusal is
// false for its errors.
func (s *Scanner) undoClaim(ctx context.Context, term Term, claim *Claim) error {
	marks := make([]*Mark, len(claim.Events))
	for i := range claim.Events {
		e := &claim.Events[i]
		marks[i] = &Mark{ID: e.ID, ClaimID: claim.ID, Status: event.Pending, WaitsFor: ForRelay, HoldsKey: e.HoldsKey}
	}
	unmarked, err := s.Mark(ctx, term, marks)
	if err == nil && len(unmarked) > 0 {
		cause := slices.Collect(maps.Values(unmarked))[0].Error()
		return fmt.Errorf("handing back %d events: %s", len(unmarked), cause)
	}
	return err
}
