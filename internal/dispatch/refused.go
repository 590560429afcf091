package dispatch

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// retryRefused tries again to write the outcomes of refused events, and logs newly refused ones. An event is refused if PostgreSQL returns
// an error for its row, although the same statement works for other rows. reportNeeded is true if events were newly refused, or if none is
// refused any more. Then the relay has to save a new report.
func (r *Relay) retryRefused(ctx context.Context) (reportNeeded bool) {
	published, err := r.maintenance.MarkRefused(ctx)
	r.opts.Metrics.Published.Add(float64(published))
	refused, allRefusedErr := r.maintenance.CountRefused()
	if err = cmp.Or(err, allRefusedErr); ctx.Err() != nil {
		return false
	}
	const operation = "changing events"
	if err != nil {
		r.outage.recordFailure(operation, err)
	} else {
		r.outage.recordSuccess(operation)
	}
	if refused > 0 {
		r.requestPoll() // the next poll tries again to claim events that were refused
	}
	added := r.maintenance.NewlyRefused()
	for _, e := range added {
		r.eventLog.countEvents(slog.LevelWarn, "the database refuses an event: it is retried until the cause is fixed, and does not delay other events",
			e.Operation+e.Code, 1, "event_id", e.ID, "while", e.Operation, "error", e.Error)
	}
	r.eventLog.flush(reminderInterval)
	r.wereRefused = r.wereRefused || len(added) > 0
	if r.wereRefused && refused == 0 {
		r.opts.Logger.Info("the database refuses no event any more")
		r.wereRefused = false
		return true
	}
	return len(added) > 0
}

// excludeUnmarked handles the events in unmarked, whose outcome Mark could not write. It sets their status in marks to PUBLISHING,
// so that they are not counted as published. Another relay or MarkRefused will write their outcome. excludeUnmarked returns the number of
// events that another relay has taken over, because their lease had expired.
//
// leasesHeld means that no lease can have expired. If Mark reports a lost lease nevertheless, an earlier call has already written the
// outcome, and only its answer was lost. So excludeUnmarked treats the event as marked.
func excludeUnmarked(marks []event.Mark, unmarked map[uuid.UUID]error, leasesHeld bool) (lost int) {
	if leasesHeld {
		maps.DeleteFunc(unmarked, func(_ uuid.UUID, err error) bool { return errors.Is(err, scanner.ErrLeaseLost) })
	}
	if len(unmarked) == 0 {
		return 0
	}
	for i := range marks {
		switch err := unmarked[marks[i].ID]; {
		case err == nil:
			continue
		case errors.Is(err, scanner.ErrLeaseLost):
			lost++
		}
		marks[i].Status = event.Publishing
	}
	return lost
}
