// Package event contains the types that the parts of the relay share: a claimed event, the outcome of publishing it, what is written to the
// table afterwards, and a relay's report about the events that it has published. It uses neither SQL nor AMQP.
//
// The status of an event changes as follows:
//
//	PENDING    -> PUBLISHING   A relay has claimed the event. This counts as an attempt, so that an event that crashes relays becomes DEAD.
//	PUBLISHING -> PUBLISHED    RabbitMQ has confirmed the event.
//	PUBLISHING -> FAILED       The attempt has failed. The event will be retried at available_at.
//	PUBLISHING -> PENDING      The attempt was interrupted by an outage, a shutdown, or a full queue, and does not count.
//	PUBLISHING -> DEAD         All attempts have failed, or the event can never be sent. Only an operator can have it sent again.
//	FAILED     -> PUBLISHING   A relay has claimed the event again.
//
// Operators redeliver events (PUBLISHED, FAILED, DEAD -> PENDING) and discard them (PENDING, FAILED, DEAD -> DISCARDED, which is final).
package event

import (
	"time"

	"github.com/google/uuid"
)

// Status is the value of the status column.
type Status string

// The statuses of an event. FAILED events are retried, DEAD events are not.
const (
	Pending    Status = "PENDING"
	Publishing Status = "PUBLISHING"
	Published  Status = "PUBLISHED"
	Failed     Status = "FAILED"
	Dead       Status = "DEAD"
	Discarded  Status = "DISCARDED"
)

// Statuses lists every Status, in the order in which events usually get them.
var Statuses = []Status{Pending, Publishing, Published, Failed, Dead, Discarded}

// Event is a claimed row of the outbox.
type Event struct {
	Outbox string // the name of the event's outbox

	ID            uuid.UUID
	Sequence      int64
	AggregateType string
	AggregateID   string
	Type          string
	Payload       []byte  // body of the message: the column payload or payload_bytes, byte for byte
	ContentType   string  // if the column is null, application/json for payload, and application/octet-stream for payload_bytes
	Headers       []byte  // a JSON object, JSON's null, or nil
	Properties    []byte  // JSON, or nil; see MessageProperties
	Mandatory     *bool   // whether the event needs a queue; if nil, the relay's setting --unroutable decides
	RoutingKey    *string // if nil, the relay derives it from its template
	Exchange      *string // if nil, the exchange in the relay's settings; if empty, AMQP's default exchange
	Queue         *string // if not nil, only this queue gets the event, because an operator has redelivered it to this queue
	CreatedAt     time.Time
	Attempt       int  // the number of this attempt; the first is 1
	Redeliveries  int  // how often an operator has redelivered the event
	Nacked        bool // whether a queue has rejected the event before (basic.nack)
	// WaitedFor is Outcome.Destination of the event's last outcome, or empty.
	WaitedFor string

	// Oversize is the size of payload, headers and properties in bytes if it is above the relay's limit, and otherwise 0. Then they were
	// not read, and the event is Unsendable.
	Oversize int
	// AmbiguousPayload reports whether both payload and payload_bytes were read, or neither. Then the event is Unsendable.
	AmbiguousPayload bool

	// If OrderingKey is not empty, the event is published only after all earlier events with the same key. Held reports whether it had to
	// wait for one of them.
	OrderingKey string
	Held        bool

	ClaimedAt  time.Time     // when the event was claimed, by this process's clock
	LagAtClaim time.Duration // time from when the event could first be sent until it was claimed, by the database's clock
}

// Size returns the size of the event's payload, headers and properties in bytes.
func (e *Event) Size() int { return len(e.Payload) + len(e.Headers) + len(e.Properties) }

// NeedsQueue reports whether the event may become PUBLISHED only if a queue has it, or returns byDefault if the producer has not said so.
// An event that an operator has redelivered to one queue must always arrive there.
func (e *Event) NeedsQueue(byDefault bool) bool {
	switch {
	case e.Queue != nil:
		return true
	case e.Mandatory != nil:
		return *e.Mandatory
	}
	return byDefault
}

// LagAt returns the lag of the event at time t, that is, the time since the event was created or, if it was scheduled or redelivered, since
// it was due. It adds two periods, each measured with one clock, because the clocks of the database and this process may differ.
func (e *Event) LagAt(t time.Time) time.Duration { return e.LagAtClaim + t.Sub(e.ClaimedAt) }

// LateThreshold is the shortest delay that counts as late, in the log and in the output of commands. Usually an event is published
// within a few milliseconds.
const LateThreshold = 500 * time.Millisecond

// Verdict is the result of publishing one event.
type Verdict uint8

// The verdicts. After Unsent, Unknown and Nacked the relay retries the event without limit, because an outage or a full queue is the cause.
// After Returned and ClosedChannel the number of attempts is limited, because the event or its destination is the cause.
const (
	// Unsent: the event has not reached RabbitMQ.
	Unsent Verdict = iota
	// Unknown: the event was sent, but no confirm came. It may have arrived.
	Unknown
	// Acked: RabbitMQ confirmed the event, and routed it to at least one queue unless Event.Mandatory is false.
	Acked
	// Nacked: a queue rejected the event (basic.nack), because the queue is full, has no leader or has failed. Other queues may have the
	// event.
	Nacked
	// Returned: no queue is bound for the routing key, so no queue has the event.
	Returned
	// ClosedChannel: RabbitMQ closed the channel or the connection because of this event, for example because its exchange or a permission is
	// missing. RabbitMQ may accept the event after somebody has created the exchange or granted the permission.
	ClosedChannel
	// Unsendable: the event can never be sent as it is, because it is too large or has a header or property that AMQP does not support.
	Unsendable
)

// String returns the verdict's name in logs, metrics and the timeline of events. These names must not change, because dashboards and
// filters use them. That of ClosedChannel is "refused", and that of Unsendable is "impossible".
func (v Verdict) String() string {
	return [...]string{"unsent", "unknown", "acked", "nacked", "returned", "refused", "impossible"}[v]
}

// Outcome is the result of publishing one event, with details. Reason is a text for people; it is empty for Acked, and if
// an event goes on waiting for the same reason.
type Outcome struct {
	Verdict Verdict
	Reason  string
	Code    int // RabbitMQ's reply code (AMQP 0-9-1, 1.2), or 0
	// RetryAfter is the time to wait before the next attempt, because RabbitMQ will probably not accept the event sooner. It is set only for
	// Unsent, Unknown and Nacked; 0 means that the event can be sent again at once.
	RetryAfter time.Duration
	// Destination names the events that wait together, such as those of one exchange and routing key, or is empty. It is ASCII.
	// If it is set, RetryAfter can be minutes, because the publisher asks for the events when it can send them.
	Destination string
}

// WaitingFilter selects events that wait for a retry, because RabbitMQ did not accept messages for their exchange and routing key.
type WaitingFilter struct {
	Destination string // Outcome.Destination of these events
	Limit       int    // maximum number of events to select, or 0 for all
}

// Mark contains the new values that the relay writes to the table for a claimed event when its outcome is known.
type Mark struct {
	ID            uuid.UUID
	ClaimID       uuid.UUID     // id of the relay's claim; nothing is written if another relay has claimed the event since
	Status        Status        // Published, Failed, Pending or Dead
	Delay         time.Duration // time until a Failed or Pending event may be claimed again
	Destination   string        // the destination that a Pending event waits for (Outcome.Destination), or empty
	IgnoreAttempt bool          // true if the attempt does not count, because the event was not the cause of the failure
	Error         string        // new value of the last_error column; if empty, the column does not change
	Verdict       Verdict       // saved in the event's timeline if the attempt has failed
	Code          int           // RabbitMQ's reply code, or 0

	ClaimedAt  time.Time // when the event was claimed, by this process's clock
	PollReason string    // why the relay polled the table when it found the event, such as notify; saved in the wake column
}

// Attempt describes one attempt to publish an event, for traces.
type Attempt struct {
	Event                *Event
	Exchange, RoutingKey string // where the event was sent
	PollReason           string // why the relay polled the table when it found the event, such as notify
	Outcome              Outcome
	Status               Status    // the event's status after the attempt
	EndedAt              time.Time // when the outcome arrived, by this process's clock
}

// maxSeconds is the maximum number of seconds that ToDuration converts, about 146 years. Much more would not fit into a time.Duration.
const maxSeconds = (1 << 62) / float64(time.Second)

// ToDuration converts seconds to a duration. If there are more than maxSeconds, it returns the duration of maxSeconds.
func ToDuration(seconds float64) time.Duration {
	return time.Duration(max(min(seconds, maxSeconds), -maxSeconds) * float64(time.Second))
}
