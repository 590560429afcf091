// Package event contains the types that the parts of the relay share: a claimed event, the outcome of publishing it, and a relay's report
// about the events that it has published. It uses neither SQL nor AMQP.
//
// The status of an event changes as follows:
//
//	PENDING    -> PUBLISHING   A relay has claimed the event. This counts as an attempt.
//	PUBLISHING -> PUBLISHED    RabbitMQ has confirmed the event.
//	PUBLISHING -> FAILED       The attempt has failed. The event will be retried at available_at.
//	PUBLISHING -> PENDING      The event has to wait, or an outage or a full queue was in its way. The attempt does not count.
//	PUBLISHING -> DEAD         All attempts have failed, or the event can never be sent. Only an operator can have it sent again.
//	FAILED     -> PUBLISHING   A relay has claimed the event again.
//	PUBLISHING -> PUBLISHING   The next owner of the outbox has claimed the event. This costs no attempt.
//
// Operators redeliver events (PUBLISHED, FAILED, DEAD -> PENDING), correct them (FAILED, DEAD -> PENDING), and discard them
// (PENDING, FAILED, DEAD -> DISCARDED, which is final).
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
	Source string // that name and a random id, so that it differs even for outboxes with the same name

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
	Attempt       int // the number of this attempt; the first is 1
	Redeliveries  int // how often an operator has redelivered the event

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

// Outcome is the result of publishing one event, with details. Reason is a text for people; it is empty for Acked.
type Outcome struct {
	Verdict Verdict
	Reason  string
	Code    int // RabbitMQ's reply code (AMQP 0-9-1, 1.2), or 0
	// RetryAfter is the time to wait before an Unsent or Unknown event is sent again; 0 means at once.
	RetryAfter time.Duration
	// TimedOut reports whether the verdict is Unknown because the connection worked, but no confirm came within the confirm timeout.
	TimedOut bool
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
