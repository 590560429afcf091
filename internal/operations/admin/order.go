package admin

import (
	"fmt"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// EarlierEvent is an event for which a later event with the same ordering key waits.
type EarlierEvent struct {
	ID        uuid.UUID    `json:"id"`
	Status    event.Status `json:"status"`
	Type      string       `json:"event_type"`
	LastError *string      `json:"last_error"`
	Queue     string       `json:"redeliver_to_queue,omitempty"` // the only queue that gets the event, if an operator has chosen one
}

// describeWait returns a sentence that says for which earlier event this held event waits, and what an operator can do.
func (d *Detail) describeWait() (string, []setup.Remedy) {
	earlier := d.Earlier
	if earlier == nil {
		return "PENDING: is the next of its ordering key, and will be sent as soon as the events in flight are confirmed", nil
	}
	text := fmt.Sprintf("PENDING: waits for event %s, which has the same ordering key and is %s", earlier.ID, earlier.Status)
	switch {
	case earlier.Status == event.Dead:
		return text, suggestForDead(earlier.ID, earlier.LastError, earlier.Queue, "that one")
	case len(d.Pauses) > 0:
		return d.describePauses(text + "; ")
	case earlier.Status == event.Failed:
		return text + "; that one will be tried again by itself",
			append(suggest("to try it at once", redeliverTo(earlier.Queue), earlier.ID),
				suggestRerouting(earlier.ID, earlier.LastError, earlier.Queue, "that one")...)
	}
	return text, nil
}
