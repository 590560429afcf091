package scanner

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// maxParked is the maximum number of results of FindParked.
const maxParked = 1000

// ScanResult is the result of a scan. Pass it to [Frontier.Include].
type ScanResult struct {
	State
	HasNew bool       // whether there is a new event that can be claimed
	Parked []WaitsFor // those of ForDestination, ForResume and ForKey for which events wait; FindParked tells more

	seen summaryRow
}

// Scan searches all indexes from their start, and claims nothing. It returns ErrTermOver if v.Term is over.
func (s *Scanner) Scan(ctx context.Context, v *CommonArgs) (*ScanResult, error) {
	var found ScanResult
	err := s.querySlowly(ctx, s.statements.Scan, new(Frontier).args(v), func(rows pgx.Rows) error {
		return found.seen.read(rows, columns{"parked": &found.Parked})
	})
	if err == nil && !found.seen.isOwner {
		err = ErrTermOver
	}
	if err != nil {
		return nil, fmt.Errorf("scanning the outbox: %w", err)
	}
	found.State, found.HasNew = found.seen.state(), found.seen.firstNew > 0
	return &found, nil
}

// Parked describes the events that wait for the same thing.
type Parked struct {
	Name     string // their event type, or their ordering key if they are held
	Sequence int64  // of the first of them; 0 if they are held, and an earlier event still waits in the table
}

// FindParked returns the groups of events that wait for cause, from the first name above after on. If more is true, call it again with the
// last name.
func (s *Scanner) FindParked(ctx context.Context, cause WaitsFor, after string) (groups []Parked, more bool, err error) {
	groups, err = queryAll(ctx, s.querySlowly, pgx.RowToStructByName[Parked], s.statements.FindParked,
		namedArgs{"cause": string(cause), "after": after, "max_groups": maxParked, "continue_after_dead": s.opts.ContinueAfterDead})
	if err != nil {
		return nil, false, fmt.Errorf("looking for events that wait for a %s: %w", cause, err)
	}
	return groups, len(groups) == maxParked, nil
}
