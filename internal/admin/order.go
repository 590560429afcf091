package admin

import (
	"context"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

// EarlierEvent is an event for which a later event with the same ordering key waits.
type EarlierEvent struct {
	ID     uuid.UUID    `json:"id"`
	Status event.Status `json:"status"`
	Type   string       `json:"event_type"`
}

// readWaits sets d.Earlier and d.WaitingEvents, if the event has an ordering key.
func (d *Detail) readWaits(ctx context.Context, o *Outbox) error {
	if d.OrderingKey == nil || *d.OrderingKey == "" {
		return nil
	}
	type waits struct {
		EarlierID     *uuid.UUID
		EarlierStatus *event.Status
		EarlierType   *string
		WaitingEvents int
	}
	args := pgx.StrictNamedArgs{"event_id": d.ID.String(), "max_counted": MaxCountedWaiting}
	row, err := queryRow(ctx, o, o.sql.ShowWaiting, args, pgx.RowToStructByName[waits])
	if err != nil {
		return fmt.Errorf("looking for events with the same ordering key as event %s: %w", d.ID, o.explain(ctx, err))
	}
	d.WaitingEvents = row.WaitingEvents
	if row.EarlierID != nil {
		d.Earlier = &EarlierEvent{*row.EarlierID, *row.EarlierStatus, *row.EarlierType}
	}
	return nil
}

// describeWait returns a sentence that says for which earlier event this held event waits, and what an operator can do.
func (d *Detail) describeWait() string {
	earlier := d.Earlier
	if earlier == nil {
		return fmt.Sprintf("%s: all earlier events with the same ordering key are finished, so a relay will send it within 5 s",
			d.Status)
	}
	text := fmt.Sprintf("%s: waits for event %s, which has the same ordering key and is %s", d.Status, earlier.ID, earlier.Status)
	if len(d.Pauses) > 0 && earlier.Status != event.Dead {
		return text + "; " + d.describePauses()
	}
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
