package scanner

import (
	"context"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

// maxCountedStuck is the number of events or ordering keys at which CountDead and CountHeld stop counting.
const maxCountedStuck = 100_000

// DeadEvents describes the DEAD events of an outbox.
type DeadEvents struct {
	Events int64 // their number, at most 100,000

	// The first of them.
	EventID   uuid.UUID
	EventType string
	LastError string
}

// CountDead returns the DEAD events, or nil if there are none. It counts as a part of the last Scan, like FindParked.
func (s *Scanner) CountDead(ctx context.Context) (*DeadEvents, error) {
	rows, err := queryAll(ctx, s.querySlowly, pgx.RowToStructByName[DeadEvents], s.statements.CountDead, namedArgs{"max_counted": maxCountedStuck})
	if err != nil {
		return nil, fmt.Errorf("counting the DEAD events: %w", err)
	}
	return firstOrNil(rows), nil
}

// HeldKeys describes the ordering keys whose events are held behind one that is DEAD, FAILED, rejected or postponed. Each number is at most
// 100,000.
type HeldKeys struct {
	Keys   int64
	Events int64 // number of held events of all these keys

	// The key whose events have waited longest.
	OrderingKey    string
	Waiting        int64   // number of its held events
	HeldForSeconds float64 // time since the first of them could have been sent

	// The event that holds this key.
	EventID   uuid.UUID
	Status    event.Status
	LastError string
}

// CountHeld returns the held keys, or nil if there are none. It counts as a part of the last Scan, like FindParked.
func (s *Scanner) CountHeld(ctx context.Context) (*HeldKeys, error) {
	args := namedArgs{"max_keys": maxCountedStuck, "max_counted": maxCountedStuck}
	rows, err := queryAll(ctx, s.querySlowly, pgx.RowToStructByName[HeldKeys], s.statements.CountHeld, args)
	if err != nil {
		return nil, fmt.Errorf("counting the held ordering keys: %w", err)
	}
	return firstOrNil(rows), nil
}

func firstOrNil[T any](rows []T) *T {
	if len(rows) == 0 {
		return nil
	}
	return &rows[0]
}
