package dispatcher

import (
	"log/slog"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
)

const (
	// suspectAfter is the number of lost connections with the same event in flight after which the log names that event.
	suspectAfter = 3
	// forgetUnconfirmedAfter is how long the count goes on without another loss. Somebody may have discarded the event meanwhile.
	forgetUnconfirmedAfter = time.Minute
	// unconfirmedSubject is the subject of the log line. For a line without a subject, throttle.Summary would log the repeats that it has held
	// back up to a minute later, and so would blame the event after the connection has stopped breaking.
	unconfirmedSubject = "unconfirmed"
)

// unconfirmed counts how often in a row the connection to RabbitMQ was lost while one event was in flight.
//
// A message can break the connection without a reply code, for example if it crashes RabbitMQ's process for the connection. That looks like
// an outage, so the event spends no attempt, and is sent again for ever. Only the repetition shows that an event is the cause. It is enough
// to follow the oldest unconfirmed event, because older ones either get through, or are always sent together with the guilty one.
type unconfirmed struct {
	id       uuid.UUID
	sequence int64
	times    int // 0 if no event is followed
	lastAt   time.Time
}

// followUnconfirmed is called for each attempt whose outcome was written to the table.
func (d *Dispatcher) followUnconfirmed(f *flight) {
	u := &d.unconfirmed
	if f.outcome.Verdict != event.Unknown || f.outcome.TimedOut {
		if f.ID == u.id && f.outcome.Verdict != event.Unsent { // the connection has outlasted it
			*u = unconfirmed{}
		}
		return
	}
	if u.times == 0 || f.Sequence < u.sequence || time.Since(u.lastAt) > forgetUnconfirmedAfter {
		*u = unconfirmed{id: f.ID, sequence: f.Sequence}
	}
	if f.ID != u.id {
		return
	}
	u.times++
	u.lastAt = time.Now()
	if u.times >= suspectAfter {
		d.eventLog.CountFailure(slog.LevelError, "the same event was in flight each time the connection to RabbitMQ broke: it, or one sent with it, may be the cause",
			throttle.Cause{Subject: unconfirmedSubject}, "event_type", f.Type, "error", f.mark.Error, "event_id", f.ID, "times", u.times,
			"see", d.opts.Suggest("outbox-relay list --status PENDING --status PUBLISHING --oldest-first"))
	}
}
