package dispatcher

import (
	"math/rand/v2"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// UnroutablePolicy says what to do with an event that RabbitMQ returned because no queue is bound for it.
type UnroutablePolicy string

// The policies for events that RabbitMQ returned.
const (
	RetryUnroutable  UnroutablePolicy = "retry"  // make them FAILED, so that they are retried
	DeadUnroutable   UnroutablePolicy = "dead"   // make them DEAD at once, so that they are not retried
	AcceptUnroutable UnroutablePolicy = "accept" // make them PUBLISHED, although no queue has them
)

// Policy contains the settings that decide whether an event is retried after a failed attempt, and when.
type Policy struct {
	MaxAttempts int           // number of failed attempts after which an event is DEAD
	BackoffBase time.Duration // delay after the first failed attempt; it doubles with each further attempt
	BackoffMax  time.Duration // maximum delay
	Unroutable  UnroutablePolicy
	// If ContinueAfterDead is true, events are published even if an earlier one with the same ordering key is DEAD.
	ContinueAfterDead bool
}

// status returns the status of an event after the outcome o. A failed attempt counts only if the event or its destination is the cause, and
// not if RabbitMQ was not available.
func (p Policy) status(e *event.Event, o event.Outcome) event.Status {
	isReturned := o.Verdict == event.Returned
	switch {
	case o.Verdict == event.Acked, isReturned && !e.NeedsQueue(p.Unroutable != AcceptUnroutable):
		return event.Published
	case o.Verdict == event.Unsent, o.Verdict == event.Unknown, o.Verdict == event.Nacked:
		return event.Pending
	case o.Verdict == event.Unsendable, isReturned && p.Unroutable == DeadUnroutable, e.Attempt >= p.MaxAttempts:
		return event.Dead
	}
	return event.Failed
}

// holdsKey reports whether later events with the same ordering key have to wait for one with this status.
func (p Policy) holdsKey(status event.Status) bool {
	return status != event.Published && (status != event.Dead || !p.ContinueAfterDead)
}

// backoff returns the delay after a failed attempt. It doubles with each attempt, ten times at most, up to BackoffMax. It is shortened by a
// random part of up to a quarter, so that events that failed together are not retried together.
func (p Policy) backoff(attempt int) time.Duration {
	d := min(p.BackoffBase<<min(max(attempt-1, 0), 10), p.BackoffMax)
	return d - time.Duration(rand.Int64N(int64(d)/4+1))
}
