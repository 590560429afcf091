package scanner

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/sql"
)

const (
	// maxPruneStep is the maximum number of events that one statement deletes.
	maxPruneStep = 2000
	// minPrunePause is the minimum time between two steps of a relay's pruning.
	minPrunePause = 50 * time.Millisecond
)

// PruneResult counts the events that were deleted, and those that the database refused to delete.
type PruneResult struct {
	Deleted      int64     // number of deleted events
	Refused      int64     // number of events that the database refuses to delete, for example because of a foreign key
	RefusedID    uuid.UUID // id of one of the refused events
	RefusalError error     // why the database refuses to delete this event
}

// Prune deletes the next PUBLISHED and DISCARDED events that are older than the retention, and returns how long to wait before the next
// call. That is a moment while there are more. Otherwise it is a twentieth of the retention, but at least 2 s and at most an hour.
func (s *Scanner) Prune(ctx context.Context) (result PruneResult, wait time.Duration, err error) {
	began := time.Now()
	more, err := s.pruner.step(ctx, &result)
	switch {
	case err != nil:
		return result, time.Minute, err
	case more:
		return result, max(time.Since(began), minPrunePause), nil
	case time.Since(s.pruner.restartedAt) >= time.Hour: // begin with the oldest event again, to find those that were locked or refused
		s.pruner.last, s.pruner.restartedAt = position{}, time.Now()
	}
	return result, min(max(s.opts.Retention/20, 2*time.Second), time.Hour), nil
}

// PruneAll deletes all events that were published or discarded more than olderThan ago. After each step it pauses for as long as the step
// took, to leave the database time for other work. If PruneAll returns an error, result counts the events that it deleted before.
func PruneAll(ctx context.Context, conn *pgx.Conn, schema string, olderThan time.Duration) (result PruneResult, err error) {
	if _, err := sql.ReadVersion(ctx, conn, schema); err != nil {
		return result, err
	}
	statements := sql.ForRelay(schema)
	query := func(ctx context.Context, text string, args namedArgs, read func(pgx.Rows) error) error {
		return sql.Query(ctx, conn, text, args, read)
	}
	p := pruner{query: query, statements: statements, retention: olderThan, stepSize: 16}
	for {
		began := time.Now()
		if more, err := p.step(ctx, &result); err != nil || !more {
			return result, err
		}
		if !chans.Sleep(ctx, time.Since(began), nil) {
			return result, context.Cause(ctx)
		}
	}
}

// pruner deletes finished events in steps, the oldest first.
type pruner struct {
	query      queryFunc
	statements *sql.Statements
	retention  time.Duration

	stepSize    int       // number of events in the next step
	last        position  // the next step continues after this event, so that it does not read the index entries of deleted events
	restartedAt time.Time // when last was reset, by this process's clock
}

// prunableEvent is a row of find_prunable.sql.
type prunableEvent struct {
	ID         [16]byte
	FinishedAt time.Time
	Sequence   int64
}

// step deletes the next events, and adds them to result. more reports whether further events may be old enough.
func (p *pruner) step(ctx context.Context, result *PruneResult) (more bool, err error) {
	findCtx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	events, err := queryAll(findCtx, p.query, pgx.RowToStructByName[prunableEvent], p.statements.FindPrunable,
		namedArgs{"retention": p.retention, "after_time": p.last.time, "after_sequence": p.last.sequence, "max_events": p.stepSize})
	if err != nil {
		return false, fmt.Errorf("looking for events to prune: %w", err)
	}
	if len(events) == 0 {
		return false, nil
	}
	more = len(events) == p.stepSize
	began := time.Now()
	err = Bisect(ctx, events, func(ctx context.Context, events []prunableEvent) error {
		ids := column(events, func(e prunableEvent) pgtype.UUID { return pgUUID(e.ID) })
		deleted, err := exec(ctx, p.query, p.statements.Prune, namedArgs{"event_ids": ids, "retention": p.retention})
		result.Deleted += deleted
		return err
	}, func(e prunableEvent, err error) {
		result.Refused++
		result.RefusedID, result.RefusalError = e.ID, err
	})
	// Deleting can be slow, because of a trigger or large payloads. Then steps have to become smaller, or each would time out.
	if time.Since(began) > statementTimeout/4 {
		p.stepSize = max(p.stepSize/4, 1)
	} else {
		p.stepSize = min(2*p.stepSize, maxPruneStep)
	}
	if err != nil {
		return false, fmt.Errorf("pruning events: %w", err)
	}
	last := events[len(events)-1]
	p.last = position{last.FinishedAt, last.Sequence}
	return more, nil
}
