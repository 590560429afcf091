package admin

import (
	"fmt"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
)

// EarlierEvent is an event for which a later event with the same ordering key waits.
type EarlierEvent struct {
	ID     uuid.UUID    `json:"id"`
	Status event.Status `json:"status"`
	Type   string       `json:"event_type"`
}

// describeWait returns a sentence that says for which earlier event this held event waits, and what an operator can do.
func (d *Detail) describeWait(outboxName string) string {
	earlier := d.Earlier
	if earlier == nil {
		return fmt.Sprintf("%s: is the next of its ordering key, and will be sent as soon as the events in flight are confirmed", d.Status)
	}
	text := fmt.Sprintf("%s: waits for event %s, which has the same ordering key and is %s", d.Status, earlier.ID, earlier.Status)
	if len(d.Pauses) > 0 && earlier.Status != event.Dead {
		return text + "; " + d.describePauses(outboxName)
	}
	redeliver, discard := suggestChange("redeliver", earlier.ID, outboxName), suggestChange("discard", earlier.ID, outboxName)
	switch earlier.Status {
	case event.Failed:
		return text + ". That one will be tried again by itself. To try it at once: " + redeliver
	case event.Dead:
		return fmt.Sprintf("%s. Fix the cause, then: %s (or give that one up: %s)", text, redeliver, discard)
	}
	return text
}
