package dispatch

import (
	"math/rand/v2"
	"strings"
	"time"

	"github.com/google/uuid"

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

// releasesNext reports whether the next event with the same ordering key can be published after the outcome o of the event e.
func (p Policy) releasesNext(e *event.Event, o event.Outcome) bool {
	status := p.mark(uuid.Nil, e, o).Status
	return status == event.Published || status == event.Dead && p.ContinueAfterDead
}

// maxErrorSize is the maximum size of the last_error column, in bytes.
const maxErrorSize = 1000

// mark returns what to write to the table for an event with the outcome o. A failed attempt counts only if the event or its
// destination is the cause, and not if RabbitMQ was not available.
func (p Policy) mark(claimID uuid.UUID, e *event.Event, o event.Outcome) event.Mark {
	s := event.Mark{ID: e.ID, ClaimID: claimID, Error: storableText(o.Reason), Verdict: o.Verdict, Code: o.Code, ClaimedAt: e.ClaimedAt}
	switch o.Verdict {
	case event.Acked:
		s.Status = event.Published
	case event.Unsent, event.Unknown, event.Nacked:
		s.Status, s.IgnoreAttempt, s.Delay = event.Pending, true, o.RetryAfter
		s.Destination = o.Destination
		if s.Delay > p.BackoffMax { // still random, so that the events are not due together
			s.Delay = p.BackoffMax - rand.N(p.BackoffMax/2+1)
		}
	case event.Unsendable:
		s.Status = event.Dead
	case event.Returned:
		switch {
		case !e.NeedsQueue(p.Unroutable != AcceptUnroutable):
			s.Status = event.Published
		case p.Unroutable == DeadUnroutable:
			s.Status = event.Dead
		default:
			p.retryOrDead(&s, e.Attempt)
		}
	default: // ClosedChannel: RabbitMQ has closed the channel because of this event
		p.retryOrDead(&s, e.Attempt)
	}
	return s
}

// storableText shortens text to maxErrorSize, and removes invalid UTF-8 and zero bytes, because PostgreSQL can't store them. One statement
// writes the outcomes of many events, and a single invalid text would make it fail.
func storableText(text string) string {
	text = text[:min(len(text), maxErrorSize)]
	return strings.ReplaceAll(strings.ToValidUTF8(text, ""), "\x00", "")
}

// retryOrDead sets the status to FAILED, so that the event is retried later, or to DEAD if this was its last attempt.
func (p Policy) retryOrDead(s *event.Mark, attempt int) {
	if attempt >= p.MaxAttempts {
		s.Status = event.Dead
		return
	}
	s.Status, s.Delay = event.Failed, p.backoff(attempt)
}

// backoff returns the delay after a failed attempt. It doubles with each attempt, ten times at most, up to BackoffMax. It is shortened by a
// random part of up to a quarter, so that events that failed together are not retried together.
func (p Policy) backoff(attempt int) time.Duration {
	d := min(p.BackoffBase<<min(max(attempt-1, 0), 10), p.BackoffMax)
	return d - time.Duration(rand.Int64N(int64(d)/4+1))
}
