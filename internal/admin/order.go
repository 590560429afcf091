package admin

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
)

// EarlierEvent is an event for which a later event with the same ordering key waits.
type EarlierEvent struct {
	ID     uuid.UUID    `json:"id"`
	Status event.Status `json:"status"`
}

// readWaits sets d.WaitsFor and d.WaitingEvents, if the event has an ordering key.
func (d *Detail) readWaits(ctx context.Context, o *Outbox) error {
	if d.OrderingKey == nil || *d.OrderingKey == "" {
		return nil
	}
	var earlierID *[16]byte
	var earlierStatus *event.Status
	err := o.queryRow(ctx, o.sql.ShowWaiting, []any{d.ID.String(), MaxCountedWaiting}, &earlierID, &earlierStatus, &d.WaitingEvents)
	if err != nil {
		return fmt.Errorf("looking for events with the same ordering key as event %s: %w", d.ID, o.explain(err))
	}
	if isDue := d.DueIn == nil || *d.DueIn <= 0; earlierID != nil && isDue && (d.Status == event.Pending || d.Status == event.Failed) {
		d.WaitsFor = &EarlierEvent{*earlierID, *earlierStatus}
	}
	return nil
}

// describeWait returns a sentence that says for which earlier event this one waits, and what an operator can do. It returns an empty string
// if the ordering key does not hold the event back.
func (d *Detail) describeWait() string {
	earlier := d.WaitsFor
	if earlier == nil {
		isHeld := d.AvailableAt == nil && d.OrderingKey != nil && *d.OrderingKey != "" && (d.Status == event.Pending || d.Status == event.Failed)
		if !isHeld {
			return ""
		}
		return fmt.Sprintf("%s: all earlier events with the same ordering key are finished, so a relay will send it within 5 s",
			d.Status)
	}
	text := fmt.Sprintf("%s: waits for event %s, which has the same ordering key and is %s", d.Status, earlier.ID, earlier.Status)
	switch earlier.Status {
	case event.Failed:
		return fmt.Sprintf("%s. That one will be tried again by itself. To try it at once: outbox-relay redeliver %s --reason WHY",
			text, earlier.ID)
	case event.Dead:
		return fmt.Sprintf("%s. Fix the cause, then: outbox-relay redeliver %s --reason WHY (or give that one up: "+
			"outbox-relay discard %s --reason WHY)", text, earlier.ID, earlier.ID)
	}
	return text
}
