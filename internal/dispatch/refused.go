package dispatch

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// Refusals contains the events whose rows PostgreSQL refuses (see event.Refusal).
type Refusals interface {
	// MarkRefused tries again to write the outcomes of refused events, and returns the number of those that became PUBLISHED.
	MarkRefused(ctx context.Context) (published int, err error)
	// CountRefused returns the number of refused events, and an error if PostgreSQL refuses every event.
	CountRefused() (events int, allRefusedErr error)
	// NewlyRefused returns the events that PostgreSQL has begun to refuse since the last call.
	NewlyRefused() []event.Refusal
}

// retryRefused tries again to mark refused events. If events are newly refused, or none is refused any more, it logs this and requests a
// new report.
func (r *Relay) retryRefused(ctx context.Context) {
	published, err := r.table.Refusals.MarkRefused(ctx)
	r.opts.Metrics.Published.Add(float64(published))
	refused, allRefusedErr := r.table.Refusals.CountRefused()
	if err = cmp.Or(err, allRefusedErr); ctx.Err() != nil {
		return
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
	added := r.table.Refusals.NewlyRefused()
	for _, e := range added {
		r.eventLog.CountEvents(slog.LevelWarn, "the database refuses an event: it is retried until the cause is fixed, and does not delay other events",
			e.Operation+e.Code, 1, "event_id", e.ID, "while", e.Operation, "error", e.Error)
	}
	r.eventLog.Flush()
	if len(added) > 0 {
		r.wereRefused = true
		r.requestReport()
	}
	if r.wereRefused && refused == 0 {
		r.opts.Logger.Info("the database refuses no event any more")
		r.wereRefused = false
		r.requestReport()
	}
}

// excludeUnmarked handles the events in unmarked, whose outcome Mark could not write. It sets their status in marks to PUBLISHING,
// so that they are not counted as published. Another relay or MarkRefused will write their outcome. excludeUnmarked returns the number of
// events that another relay has taken over.
func excludeUnmarked(marks []event.Mark, unmarked map[uuid.UUID]error) (lost int) {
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
