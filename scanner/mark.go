package scanner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox-relay/outbox-relay/event"
)

var (
	// ErrClaimLost means that an event was not marked, because it no longer belongs to the claim. The error that wraps it says why.
	ErrClaimLost = errors.New("the event no longer belongs to this claim")
	// ErrUnchanged means that a statement has succeeded, but left an event out.
	ErrUnchanged = errors.New("another session has locked its row, or a trigger keeps it unchanged")
)

// Mark is what the relay writes to the table to end the claim of an event.
type Mark struct {
	ID, ClaimID uuid.UUID
	Status      event.Status // Published, Failed, Dead, or Pending, which takes the attempt back
	WaitsFor    WaitsFor
	WaitsOn     string        // the event type or the ordering key, if WaitsFor needs one
	HoldsKey    bool          // whether later events of its ordering key have to wait
	Delay       time.Duration // time until it is due, with ForTime and ForCapacity

	Wake        string    // why the relay looked for events when it found this one
	ConfirmedAt time.Time // by this process's clock; only for Published

	Outcome string // if not empty, the timeline gets an entry with this outcome, Code and Error
	Code    int    // RabbitMQ's reply code, or 0
	Error   string // if not empty, the new last_error
}

// Mark writes marks to the table. unmarked contains an error for each event that was not changed: ErrClaimLost, or why the database refuses
// to change it now. If Mark returns an error, the caller may repeat the call.
func (s *Scanner) Mark(ctx context.Context, term Term, marks []*Mark) (unmarked map[uuid.UUID]error, err error) {
	isPlain := func(m *Mark) bool { return m.Status == event.Published && m.Error == "" }
	if plain := slices.DeleteFunc(slices.Clone(marks), func(m *Mark) bool { return !isPlain(m) }); len(plain) > 0 {
		changed, err := exec(ctx, s.queryOnce(kindEvents), s.statements.MarkPublished, publishedArgs(plain))
		if err != nil && !IsRefusal(err) {
			return nil, fmt.Errorf("marking %d events: %w", len(marks), err)
		}
		if int(changed) == len(plain) { // otherwise the slower statement finds out which events are the cause
			marks = slices.DeleteFunc(slices.Clone(marks), isPlain)
		}
	}
	if len(marks) == 0 {
		return nil, nil
	}
	unmarked = map[uuid.UUID]error{}
	err = Bisect(ctx, marks, func(ctx context.Context, marks []*Mark) error {
		rows, err := queryAll(ctx, s.query(kindEvents), pgx.RowToStructByName[unmarkedRow], s.statements.Mark, s.markArgs(term, marks))
		for _, row := range rows {
			unmarked[row.ID] = row.cause()
		}
		return err
	}, func(m *Mark, err error) { unmarked[m.ID] = err })
	if err != nil {
		return nil, fmt.Errorf("marking %d events: %w", len(marks), err)
	}
	return unmarked, nil
}

// unmarkedRow is a row of mark.sql.
type unmarkedRow struct {
	ID        uuid.UUID
	Status    *event.Status // nil if the event does not exist
	IsOwner   bool          // whether the relay's term goes on
	IsClaimed bool          // whether the claim may still mark the event
}

// cause returns why the event was not marked.
func (r *unmarkedRow) cause() error {
	switch {
	case r.IsClaimed:
		return ErrUnchanged
	case !r.IsOwner:
		return fmt.Errorf("%w: this relay has lost the outbox, and the next owner may send the event, too", ErrClaimLost)
	case r.Status == nil:
		return fmt.Errorf("%w: somebody has deleted it", ErrClaimLost)
	}
	return fmt.Errorf("%w: somebody has changed it while it was being sent, and it is %s now", ErrClaimLost, *r.Status)
}

// publishedArgs returns the arguments of mark_published.sql.
func publishedArgs(marks []*Mark) namedArgs {
	return namedArgs{
		"ids":       column(marks, func(m *Mark) pgtype.UUID { return pgUUID(m.ID) }),
		"claim_ids": column(marks, func(m *Mark) pgtype.UUID { return pgUUID(m.ClaimID) }),
		"wakes":     column(marks, func(m *Mark) string { return m.Wake }),
		"ages":      column(marks, func(m *Mark) float64 { return time.Since(m.ConfirmedAt).Seconds() }),
	}
}

// markArgs returns the arguments of mark.sql.
func (s *Scanner) markArgs(term Term, marks []*Mark) namedArgs {
	args := namedArgs{
		"term": term, "relay": s.opts.Instance,
		"statuses":  column(marks, func(m *Mark) string { return string(m.Status) }),
		"waits_for": column(marks, func(m *Mark) string { return string(m.WaitsFor) }),
		"waits_on":  column(marks, func(m *Mark) string { return m.WaitsOn }),
		"holds_key": column(marks, func(m *Mark) bool { return m.HoldsKey }),
		"delays":    column(marks, func(m *Mark) float64 { return m.Delay.Seconds() }),
		"outcomes":  column(marks, func(m *Mark) string { return m.Outcome }),
		"codes":     column(marks, func(m *Mark) int { return m.Code }),
		"errors":    column(marks, func(m *Mark) string { return s.storableText(m.Error) }),
	}
	maps.Copy(args, publishedArgs(marks))
	return args
}
