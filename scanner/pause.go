package scanner

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

// resumeSize is the maximum number of events that one call of ResumeEvents changes.
const resumeSize = 500

// pausedEvent is a row of find_resumable.sql.
type pausedEvent struct {
	Pause    string
	Sequence int64
	ID       pgtype.UUID
}

// ResumeEvents moves some of the events whose pause has ended to the CapacityLane, and returns their number. Call it after
// DatabaseState.MayResume, and again until more is false. Only one goroutine at a time may call it.
func (s *Scanner) ResumeEvents(ctx context.Context) (resumed int, more bool, err error) {
	findCtx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	after := s.lastResumed
	s.lastResumed = pausedEvent{}
	events, err := queryAll(findCtx, s.query, pgx.RowToStructByName[pausedEvent], s.statements.FindResumable,
		namedArgs{"after_pause": after.Pause, "after_sequence": after.Sequence, "max_events": resumeSize})
	if err != nil {
		return 0, false, fmt.Errorf("looking for events whose pause has ended: %w", err)
	}
	if len(events) == 0 {
		return 0, false, nil
	}
	if events[0].ID.Valid {
		ignore := func(pausedEvent, error) {} // the next full scan sets MayResume again
		err = Bisect(ctx, events, func(ctx context.Context, events []pausedEvent) error {
			ids := make(uuids, len(events))
			for i := range events {
				ids[i] = events[i].ID
			}
			count, err := exec(ctx, s.query, s.statements.ResumeEvents, namedArgs{"event_ids": ids})
			resumed += int(count)
			return err
		}, ignore)
	}
	if err != nil {
		return resumed, false, fmt.Errorf("resuming events: %w", err)
	}
	s.lastResumed = events[len(events)-1]
	return resumed, true, nil
}
