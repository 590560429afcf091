package scanner

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// maxParked is the maximum number of results of FindParked.
	maxParked = 1000
	// A scan reads all index entries that an old snapshot keeps from being removed, which can take minutes. But its connection may also have
	// gone silent. So the timeout of its statements is scanTimeoutFactor times the duration of the last scan, at least statementTimeout, and
	// at most maxScanTimeout.
	scanTimeoutFactor = 4
	maxScanTimeout    = 5 * time.Minute
)

// ScanResult is the result of a scan. Pass it to [Frontier.Include].
type ScanResult struct {
	State
	HasNew bool       // whether there is a new event that can be claimed
	Parked []WaitsFor // those of ForDestination, ForResume, ForKey and ForOperator for which events wait

	seen summaryRow
}

// Scan searches all indexes from their start, and claims nothing. It returns ErrTermOver if v.Term is over.
func (s *Scanner) Scan(ctx context.Context, v *CommonArgs) (*ScanResult, error) {
	lastDuration := time.Duration(s.scanDuration.Swap(0))
	s.scanTimeout = min(max(scanTimeoutFactor*lastDuration, s.minScanTimeout), maxScanTimeout)
	var found ScanResult
	err := s.querySlowly(ctx, s.statements.Scan, new(Frontier).args(v), func(rows pgx.Rows) error {
		row := found.seen.columns()
		row["parked"] = &found.Parked
		return row.readNextRow(rows)
	})
	if err == nil && !found.seen.isOwner {
		err = ErrTermOver
	}
	if err != nil {
		return nil, fmt.Errorf("scanning the outbox: %w", err)
	}
	found.State = found.seen.state()
	found.HasNew = found.seen.firstNew > 0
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

// ScanDuration returns how long the statements of the last Scan, and of the calls of FindParked since then, have run. The time that they have
// waited for a connection or for a locked table does not count.
func (s *Scanner) ScanDuration() time.Duration { return time.Duration(s.scanDuration.Load()) }

// querySlowly executes a statement of a scan, and repeats it while the table is locked. The scan's timeout begins when
// the statement has a connection, because it may have to wait for the slow scans of other outboxes.
func (s *Scanner) querySlowly(ctx context.Context, text string, args namedArgs, read func(pgx.Rows) error) error {
	ctx, cancel := context.WithTimeout(ctx, maxScanTimeout)
	defer cancel()
	return retryWhileLocked(ctx, func() error {
		return s.db.use(ctx, s.slotRequest(kindScan), func(conn *pgx.Conn, isAway bool) error {
			ctx, cancel := context.WithTimeout(ctx, s.scanTimeout)
			defer cancel()
			began := time.Now()
			err := s.queryOn(ctx, conn, isAway, text, args, read)
			if !isLockTimeout(err) {
				s.scanDuration.Add(int64(time.Since(began)))
			}
			return err
		})
	})
}
