package scanner

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox-relay/outbox-relay/event"
)

const (
	// maxAbsence is how long a relay's presence lock may be missing before the relay counts as dead. A relay with events in flight calls
	// TakeOver each second. So in this time it reconnects, or makes claimed_by negative to show that it has no lock.
	maxAbsence = 1500 * time.Millisecond
	// maxTakenOver is the maximum number of events that one call of TakeOver changes.
	maxTakenOver = 2000
	// maxSearchedDue is the number of events that TakeOver searches in each lane. That is enough, because claims take the first ones.
	maxSearchedDue = 10_000
)

// Takeover is the result of TakeOver.
type Takeover struct {
	Events    []TakenEvent
	HasClaims bool // whether any relay had claimed events
	HasAbsent bool // whether one of these relays has no session; if that lasts, a later call takes over its events

	HasSkipped bool // whether claims have skipped new events that an open call of cancel had locked; if so, call TakeOver again
	MustClaim  bool // whether one of these calls was rolled back; if so, call ClaimNew
}

// TakenEvent is an event whose claim TakeOver has ended.
type TakenEvent struct {
	ID          uuid.UUID
	Type        string `db:"event_type"`
	AggregateID string
	Attempts    int
	Status      event.Status // the new status: PENDING if the attempt does not count, otherwise FAILED or DEAD
}

// claimedRow is a row of find_claimed.sql.
type claimedRow struct {
	ID, ClaimID    pgtype.UUID
	ClaimExpiresAt pgtype.Timestamptz
	RelayNumber    int32
	IsExpired      bool
	IsAbsent       bool // whether the relay should hold its presence lock, and does not
	WasSkipped     bool // whether the event is not claimed, but was locked
	IsUnlocked     bool // whether that lock is gone

	isLost bool // whether this relay has claimed the event, and does not have it in flight
}

func (r *claimedRow) event() ClaimedEvent { return ClaimedEvent{r.ID.Bytes, r.ClaimID.Bytes} }

// TakeOver makes up to 2,000 claimed events due again that no relay works on:
//   - those of a relay that has had no session in all calls of the last 1.5 s
//   - those of this relay that it does not have in flight, because a mark or the answer of a claim was lost
//   - those whose lease has expired, if expireLeases is true
//
// Call it each second while events are claimed, from one goroutine at a time. It fails if the database is read-only. The result is valid
// even with an error.
func (s *Scanner) TakeOver(ctx context.Context, expireLeases bool) (Takeover, error) {
	began := time.Now()
	claimed, err := s.findClaimed(ctx)
	s.recordAbsent(claimed) // after an error the count begins anew, because the others may have the same trouble
	if err != nil {
		return Takeover{}, err
	}
	wasSkipped := func(r claimedRow) bool { return r.WasSkipped }
	result := Takeover{
		HasAbsent:  len(s.absentSince) > 0,
		HasSkipped: slices.ContainsFunc(claimed, wasSkipped),
		MustClaim:  slices.ContainsFunc(claimed, func(r claimedRow) bool { return r.IsUnlocked }),
	}
	if result.MustClaim {
		s.scanned.CompareAndSwap(nil, &poll{}) // as after a scan, the next claim searches from the oldest new event
	}
	claimed = slices.DeleteFunc(claimed, wasSkipped)
	result.HasClaims = len(claimed) > 0
	wasStalled := time.Since(began) > max(s.opts.Lease/4, time.Second) // then renewals may have been stalled, too
	abandoned := s.selectAbandoned(claimed, expireLeases && !wasStalled)
	for _, e := range s.refused.dueForRetry(takingOver) {
		if !slices.ContainsFunc(claimed, func(r claimedRow) bool { return r.ID.Bytes == e.id }) { // the event has changed since
			s.refused.remove(e.id)
		}
	}
	if len(abandoned) == 0 {
		return result, nil
	}
	err = Bisect(ctx, abandoned, func(ctx context.Context, rows []claimedRow) error {
		taken, err := queryAll(ctx, s.query, pgx.RowToStructByName[TakenEvent], s.statements.TakeOver, s.takeOverArgs(rows))
		result.Events = append(result.Events, taken...)
		return err
	}, func(r claimedRow, err error) { s.refused.add(refusedEvent{operation: takingOver, id: r.ID.Bytes}, err) })
	for i := range result.Events {
		s.refused.remove(result.Events[i].ID)
	}
	if err != nil {
		return result, fmt.Errorf("taking over events: %w", err)
	}
	return result, nil
}

// findClaimed returns the claimed events of all relays. Behind a pooler it may find that this relay has lost its presence lock together
// with its listener. Then it renews the relay's leases, which makes claimed_by negative, so that others do not take the relay for dead.
func (s *Scanner) findClaimed(ctx context.Context) ([]claimedRow, error) {
	f, lockedAt := s.sharedFrontier.Load(), s.db.presence.lockedAt.Load()
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	claimed, err := queryAll(ctx, s.query, pgx.RowToStructByName[claimedRow], s.statements.FindClaimed,
		f.withLanes(namedArgs{"oldest": f.oldest, "end": f.claimedEnd, "max_searched": maxSearchedDue}))
	if err != nil {
		return nil, fmt.Errorf("looking for claimed events: %w", err)
	}
	var unprotected []ClaimedEvent
	for i := range claimed {
		if r := &claimed[i]; r.IsAbsent && r.RelayNumber == s.db.presence.number {
			r.IsAbsent, unprotected = false, append(unprotected, r.event())
		}
	}
	if len(unprotected) == 0 {
		return claimed, nil
	}
	s.db.presence.lockedAt.CompareAndSwap(lockedAt, nil) // unless a session has taken the lock meanwhile
	return claimed, s.RenewLeases(ctx, unprotected)
}

// recordAbsent updates s.absentSince.
func (s *Scanner) recordAbsent(claimed []claimedRow) {
	absentSince := map[int32]time.Time{}
	for _, r := range claimed {
		if r.IsAbsent {
			absentSince[r.RelayNumber] = cmp.Or(s.absentSince[r.RelayNumber], time.Now())
		}
	}
	s.absentSince = absentSince
}

// selectAbandoned returns the events to take over. It leaves out those whose outcome this relay could not write yet, and those that the
// database has refused to change, if their next try is not due yet.
func (s *Scanner) selectAbandoned(claimed []claimedRow, expireLeases bool) (abandoned []claimedRow) {
	now := time.Now()
	skipIDs := s.refused.ids(func(e *refusedEvent) bool {
		return e.operation == marking || e.operation == takingOver && now.Before(e.nextTryAt)
	})
	for _, r := range claimed {
		// An event that was marked after the search looks lost, too. take_over.sql leaves it alone, because its claim has ended.
		r.isLost = r.RelayNumber == s.db.presence.number && !s.inFlight.contains(r.event())
		hasDied := r.IsAbsent && now.Sub(s.absentSince[r.RelayNumber]) >= maxAbsence
		if (r.isLost || hasDied || r.IsExpired && expireLeases) && len(abandoned) < maxTakenOver && !slices.Contains(skipIDs, r.ID) {
			abandoned = append(abandoned, r)
		}
	}
	return abandoned
}

// takeOverArgs returns the arguments of take_over.sql.
func (s *Scanner) takeOverArgs(rows []claimedRow) namedArgs {
	n := len(rows)
	ids, claimIDs, expires, areLost := make(uuids, n), make(uuids, n), make([]pgtype.Timestamptz, n), make([]bool, n)
	for i, r := range rows {
		ids[i], claimIDs[i], expires[i], areLost[i] = r.ID, r.ClaimID, r.ClaimExpiresAt, r.isLost
	}
	var sinceReadOnly *time.Duration
	if at := s.db.presence.readOnlyAt.Load(); at != nil {
		sinceReadOnly = new(time.Since(*at))
	}
	return namedArgs{
		"event_ids": ids, "claim_ids": claimIDs, "expires": expires, "are_lost": areLost,
		"reconnected_at": s.db.presence.reconnectedAt.Load(), "since_read_only": sinceReadOnly, "max_attempts": s.opts.MaxAttempts,
	}
}
