package publisher

import (
	"log/slog"
	"sync"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// breakers contains circuit breakers, which prevent a queue that does not work from delaying the events of all other queues. There is a
// breaker for each destination (an exchange with a routing key) that does not accept messages now. A destination that works has no breaker.
//
// While a breaker is open, most events for its destination are not sent, and have the outcome Unsent. The relay then sets their status back
// to PENDING without counting the attempt, and tries them again after Outcome.RetryAfter. When the destination works again, the relay tries
// them at once.
//
// A breaker opens for one of two reasons:
//
//   - The destination is unresponsive, which means that it gave no confirm in time. An example is a quorum queue without a majority.
//     RabbitMQ then also delays the confirms of all later messages on the same channel. So nothing is sent to this destination on the main
//     session. Instead, one event at a time is sent on a separate session, until RabbitMQ answers.
//   - The destination rejects messages, which means that one of its queues answered with basic.nack, because it is full or has no leader.
//     This delays no other events. Each new event is still sent once, because other queues with the same binding accept it. Only retries
//     are limited, because each retry gives these other queues another copy. One retry is sent per second, and two more for each event that
//     the destination accepts. So a queue that works again soon gets all its events.
//
// Any goroutine may call the methods.
type breakers struct {
	log           *slog.Logger
	nextTest      chan probe               // the event that is sent next to test an unresponsive destination; capacity 1
	retryRequests chan event.WaitingFilter // tells the relay which waiting events can be sent now

	mu   sync.Mutex
	open map[destination]*breaker // the open breakers; a destination that works has none, so the map is usually empty
}

// breaker is the open circuit breaker of one destination.
type breaker struct {
	rejects     bool // whether the destination rejects messages; otherwise it is unresponsive
	openedAt    time.Time
	lastEventAt time.Time // when the relay last wanted to send an event to the destination
	lastTestAt  time.Time // when an event was last sent to find out whether the destination works again; zero if none was sent
	wasLogged   bool      // whether a line was logged when the breaker opened; if so, another is logged when it closes

	// An unresponsive destination is usually tested on a separate session. If RabbitMQ denies a second connection, these fields are used:
	testOnMainSession      bool // whether the next event is sent on the main session, as a test
	wasTestedOnMainSession bool // whether there was such a test; if so, a confirm on the main session closes the breaker

	// Only used if the destination rejects messages:
	lastNackAt, lastAckAt time.Time
	retryQuota            int // number of retries that may be sent without a delay; if 0, one retry is sent in each minRetryInterval
}

const (
	// maxBreakers is the maximum number of open breakers. It limits the memory if each event has a routing key of its own.
	maxBreakers = 10_000
	// A breaker is logged only if fewer than maxLoggedBreakers others are open. If many routing keys lead to the same queue, one failure can
	// open many breakers.
	maxLoggedBreakers = 10
	// unusedTimeout is how long a breaker stays open if the relay has no more events for the destination. Another relay may have sent the
	// waiting events, or somebody may have discarded them.
	unusedTimeout = 2 * time.Hour
)

func newBreakers(log *slog.Logger) *breakers {
	return &breakers{
		log: log, nextTest: make(chan probe, 1), retryRequests: make(chan event.WaitingFilter, 100), open: map[destination]*breaker{},
	}
}

// add opens a breaker for a destination, and returns it. The parameter rejects is true if the destination rejects messages, and false if it
// is unresponsive. If there are already maxBreakers, add removes them all first. The caller holds b.mu.
func (b *breakers) add(dest destination, rejects bool) *breaker {
	if len(b.open) >= maxBreakers {
		clear(b.open)
	}
	now := time.Now()
	added := &breaker{rejects: rejects, openedAt: now, lastEventAt: now, wasLogged: len(b.open) < maxLoggedBreakers}
	b.open[dest] = added
	return added
}

// mustWait reports whether an event has to wait, because its destination does not accept messages now. If so, mustWait also returns the
// event's outcome.
func (b *breakers) mustWait(e *event.Event, dest destination) (outcome event.Outcome, wait bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch br := b.open[dest]; {
	case br == nil:
		return outcome, false
	case br.rejects:
		return event.Outcome{RetryAfter: br.retryDelay(), Destination: dest.id(), Reason: rejectedReason(dest)}, !br.allowEvent(e)
	case br.testOnMainSession:
		br.testOnMainSession = false
		return outcome, false
	default:
		return event.Outcome{RetryAfter: b.delayUnresponsive(e, br), Destination: dest.id(), Reason: unresponsiveReason(dest)}, true
	}
}

// recordOutcomes updates the breakers with the outcomes of a batch. It reports whether a queue has rejected an event, and sets RetryAfter
// in the outcomes of rejected events.
func (b *breakers) recordOutcomes(builder *messageBuilder, events []event.Event, outcomes []event.Outcome) (anyRejected bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	acks := map[destination]int{} // number of events that each destination has accepted since it last rejected one
	for i := range outcomes {
		switch o := &outcomes[i]; {
		case o.Verdict == event.Nacked:
			dest := builder.destinationOf(&events[i])
			o.RetryAfter, o.Destination, anyRejected = b.recordNack(dest), dest.id(), true
			delete(acks, dest)
		case o.Verdict == event.Acked && len(b.open) > 0:
			acks[builder.destinationOf(&events[i])]++
		}
	}
	for dest, n := range acks {
		b.recordAcks(dest, n)
	}
	return anyRejected
}

// recordAcks records that a destination accepted n events. If it rejected events before, recordAcks asks the relay to retry some of those
// that wait, and more each time. The caller holds b.mu.
func (b *breakers) recordAcks(dest destination, n int) {
	switch br := b.open[dest]; {
	case br == nil:
	case br.rejects:
		if br.lastAckAt.Before(br.lastNackAt) {
			b.requestTestRetries(dest)
		}
		br.lastAckAt = time.Now()
		br.retryQuota += 2 * n
		b.retryNow(event.WaitingFilter{Destination: dest.id(), Limit: br.retryQuota})
	case br.wasTestedOnMainSession:
		b.closeUnresponsive(dest)
	}
}

// removeUnneeded removes the breakers of destinations that have accepted all events for minAcceptingTime, or had no events for
// unusedTimeout.
func (b *breakers) removeUnneeded() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for dest, br := range b.open {
		if time.Since(br.lastEventAt) > unusedTimeout {
			delete(b.open, dest)
		} else if br.rejects && br.lastAckAt.After(br.lastNackAt) && time.Since(br.lastNackAt) >= minAcceptingTime {
			b.closeRejecting(dest)
		}
	}
}

// retryNow asks the relay to retry waiting events at once. The parameter filter selects these events. If too many requests are pending,
// retryNow does nothing, and the relay retries the events when their delay is over.
func (b *breakers) retryNow(filter event.WaitingFilter) {
	select {
	case b.retryRequests <- filter:
	default:
	}
}

// RetryRequests returns a channel that receives a value when a destination accepts messages again. The value selects the waiting events
// that the relay should retry now.
func (p *Publisher) RetryRequests() <-chan event.WaitingFilter { return p.breakers.retryRequests }
