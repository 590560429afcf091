package scanner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

// maxClaimTimeout limits the timeout of a claim, which doubles each time that it is exceeded. The first claim of a term can take minutes if
// a long transaction has kept vacuum from cleaning the table.
const maxClaimTimeout = 8 * time.Minute

// CommonArgs contains the arguments that a claim and a scan have in common.
type CommonArgs struct {
	Term       Term
	LookAhead  time.Duration // how far ahead to search for the next due event
	SkippedIDs []uuid.UUID   // events to leave out
}

// Request describes a claim.
type Request struct {
	CommonArgs
	Search    Search // nil if the claim takes only new events
	MaxEvents int
	MaxBytes  int64 // limits the total of Event.Size, but the first event is claimed even if it is larger
	ListOnly  bool  // skip all events instead of claiming them, without reading their contents

	// TryShort says that probably nothing waits but a few ordinary new events. If so, the claim is quicker; if not, it is slower. The
	// result is the same. It is ignored with Search or ListOnly.
	TryShort bool

	AloneAfter   int // an event with so many takeovers is claimed alone
	MaxTakeovers int // the contents of an event with so many takeovers are not read

	// KeyStarts contains, for a few ordering keys, a sequence number below which none of their events waits. It only saves time.
	KeyStarts map[string]int64
}

// State is what a claim or a scan has seen of the outbox.
type State struct {
	Pauses []string                   // the paused event types; "" means the whole outbox
	DueIn  map[WaitsFor]time.Duration // for each lane with an event within CommonArgs.LookAhead: time until that is due; may be negative
}

// Claim is the result of a claim.
type Claim struct {
	State
	ID      uuid.UUID
	Events  []Claimed   // in the order of their sequence numbers
	Skipped []Candidate // events that were locked, that a trigger has kept unchanged, or that were only listed

	LastSequence int64 // the last sequence number that an event of the outbox has got

	MoreNew     bool // whether new events did not fit the limits
	MoreWaiting bool // whether events of the Search did not fit the limits
	IsShort     bool // whether the short statement was enough (Request.TryShort)
}

// Claimed is a claimed event, with the facts that decide whether it can be sent now.
type Claimed struct {
	event.Event
	WaitedFor WaitsFor
	HoldsKey  bool          // whether later events of its ordering key wait for it in the table
	Earlier   uuid.NullUUID // the last earlier event of its ordering key that holds the key in the table
	DueIn     time.Duration // positive if its time has not come
	Bulk      bool
	Takeovers int

	// IsScheduled reports whether the event's available_at is more than sql.ClockTolerance after its created_at. Unlike DueIn, this does not
	// change if the database's clock is set back.
	IsScheduled bool
}

// Candidate is an event that a claim has found.
type Candidate struct {
	ID          uuid.UUID `json:"id"`
	Sequence    int64     `json:"sequence"`
	OrderingKey string    `json:"key"`
	Type        string    `json:"type"`
	WaitsFor    WaitsFor  `json:"waits_for"`
	Fits        bool      `json:"fits"` // whether it was within the claim's limits
}

// Claim claims new events from the frontier on, and the events that r.Search finds. Then it moves the frontier.
//
// If [IsRefusal] is true for the error, nothing has changed. After any other error events may have been claimed, so the caller has to begin a
// new term.
func (s *Scanner) Claim(ctx context.Context, f *Frontier, r *Request) (claim Claim, err error) {
	isDone := false
	if r.TryShort && r.Search == nil && !r.ListOnly {
		claim, isDone, err = s.claimShort(ctx, f, r)
	}
	if !isDone && err == nil {
		claim, err = s.claimGeneral(ctx, f, r)
	}
	if err != nil {
		return Claim{}, fmt.Errorf("claiming events: %w", err)
	}
	return claim, nil
}

// newClaim returns an empty claim with a new id, and the arguments that the short and the general statement have in common.
func (s *Scanner) newClaim(f *Frontier, r *Request) (Claim, namedArgs) {
	claim := Claim{ID: uuid.New()}
	busyKeys := slices.Collect(maps.Keys(r.KeyStarts))
	args := f.args(&r.CommonArgs)
	args["claim_id"] = pgUUID(claim.ID)
	args["lease"] = s.opts.Lease
	args["continue_after_dead"] = s.opts.ContinueAfterDead
	args["busy_keys"] = busyKeys
	args["key_starts"] = column(busyKeys, func(key string) int64 { return r.KeyStarts[key] })
	return claim, args
}

// claimGeneral claims events with claim.sql.
func (s *Scanner) claimGeneral(ctx context.Context, f *Frontier, r *Request) (Claim, error) {
	claim, args := s.newClaim(f, r)
	args["max_events"] = r.MaxEvents
	args["max_bytes"] = r.MaxBytes
	args["alone_after"] = r.AloneAfter
	args["list_only"] = r.ListOnly
	args["max_event_bytes"] = s.opts.MaxEventBytes
	args["max_takeovers"] = r.MaxTakeovers
	statement := s.statements.Claim["new"]
	if r.Search != nil {
		statement = r.Search.statement(s.statements, f, args)
	}
	var seen summaryRow
	var unclaimed []Candidate
	err := s.queryClaim(ctx, statement, args, func(rows pgx.Rows) (err error) {
		summary := seen.columns()
		summary["unclaimed"] = &unclaimed
		claim.Events, err = s.readClaim(rows, summary)
		return err
	})
	if err == nil {
		err = f.check(&seen)
	}
	if err != nil {
		return Claim{}, err
	}
	claim.State = seen.state()
	claim.LastSequence = seen.lastSequence
	for _, e := range unclaimed {
		switch {
		case e.Fits:
			claim.Skipped = append(claim.Skipped, e)
		case e.WaitsFor == ForRelay:
			claim.MoreNew = true
			seen.firstNew = min(cmp.Or(seen.firstNew, e.Sequence), e.Sequence)
		default:
			claim.MoreWaiting = true
		}
	}
	if n := len(claim.Events); n > 0 {
		seen.highestClaimed = claim.Events[n-1].Sequence
	}
	if _, byID := r.Search.(IDSearch); !byID {
		f.advance(&seen)
	}
	return claim, nil
}

// queryClaim executes a claim statement, and adjusts the timeout for the next one.
func (s *Scanner) queryClaim(ctx context.Context, statement string, args namedArgs, read func(pgx.Rows) error) error {
	ctx, cancel := context.WithTimeout(ctx, s.claimTimeout)
	defer cancel()
	err := s.query(kindEvents)(ctx, statement, args, read)
	switch {
	case err == nil:
		s.claimTimeout = statementTimeout
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		err = fmt.Errorf("no answer within %s: %w", s.claimTimeout, err)
		s.claimTimeout = min(2*s.claimTimeout, maxClaimTimeout)
	}
	return err
}
