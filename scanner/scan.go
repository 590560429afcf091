package scanner

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype/zeronull"
)

// Scan searches the indexes from their start, as ClaimNew does with fromStart, but claims nothing. The next call of ClaimNew takes the
// events that it has found. So a slow search can run on another goroutine, and delays no claim. mayResume is DatabaseState.MayResume.
func (s *Scanner) Scan(ctx context.Context) (mayResume bool, err error) {
	var start frontier
	var found poll
	var heads []laneHead
	args := start.withOpenTransactions(start.withLanes(namedArgs{
		"start": 0, "oldest": 0, "skip_ids": nil, "due_within": time.Duration(0),
		"claim_id": nil, "claimed_by": nil, "lease": nil, "max_events": 0, "max_bytes": 0, "max_event_bytes": 0,
	}))
	err = s.query(ctx, s.statements.ClaimNew, args, func(rows pgx.Rows) error {
		_, err := readClaim(rows, columns{"oldest": (*zeronull.Int8)(&found.oldest), "lanes": &heads, "has_paused_events": &mayResume})
		return err
	})
	if err != nil {
		return false, fmt.Errorf("scanning for events that were missed: %w", err)
	}
	found.due = firstPositions(heads)
	s.scanned.Store(&found)
	return mayResume, nil
}
