package publisher

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// This file contains the circuit breakers for destinations that reject messages. A destination rejects messages if one of its queues
// answers with basic.nack, because the queue is full or has no leader.

const (
	// minRetryInterval is the minimum time between two retries for a destination that still rejects messages.
	minRetryInterval = time.Second
	// minAcceptingTime is how long a destination must have accepted all events before its breaker closes.
	minAcceptingTime = 10 * time.Second
	// When a destination accepts messages again, the relay retries one event for each of up to maxRetriedDestinations other destinations,
	// because they may lead to the same queue.
	maxRetriedDestinations = 20
)

// rejectedReason returns the text that the last_error column contains while an event waits because a queue rejected it.
func rejectedReason(dest destination) string {
	return fmt.Sprintf("RabbitMQ did not accept it (basic.nack): a queue bound to %s is full, has no leader, or has failed; "+
		"no attempt is spent, and it is sent again when the queue accepts messages", dest)
}

// recordNack records that a queue rejected an event, and returns the delay until the event is retried. The caller holds b.mu.
func (b *breakers) recordNack(dest destination) time.Duration {
	br := b.open[dest]
	if br == nil {
		if br = b.add(dest, true); br.wasLogged {
			b.log.Warn("a queue rejects messages: its events wait, no attempt is spent, one is tried at a time",
				"exchange", dest.exchange, "routing_key", dest.routingKey)
		}
	}
	br.lastEventAt, br.lastNackAt, br.retryQuota = time.Now(), time.Now(), 0
	return br.retryDelay()
}

// allowEvent reports whether an event may be sent now although its destination rejects messages. New events may always be sent. A retry may
// be sent if retryQuota is above 0, or if there was no other retry within minRetryInterval. In the first case allowEvent reduces retryQuota
// by one.
func (br *breaker) allowEvent(e *event.Event) bool {
	switch now := time.Now(); {
	case !e.Nacked: // not a retry
	case br.retryQuota > 0:
		br.retryQuota--
	case now.Sub(br.lastTestAt) >= minRetryInterval:
		br.lastTestAt = now
	default:
		return false
	}
	return true
}

// retryDelay returns the delay until a rejected event is retried. The delay is random, so that the waiting events are not all retried at
// the same time. It grows while the breaker is open, because each retry gives another copy of the event to those queues that accept it.
func (br *breaker) retryDelay() time.Duration {
	openTime := max(time.Since(br.openedAt), 4*minRetryInterval)
	return openTime/4 + rand.N(openTime/4)
}

// requestTestRetries asks the relay to retry one waiting event for each destination that rejects messages, up to maxRetriedDestinations. It
// is called when another destination (the parameter recovered) accepts messages again, because all of them may lead to the same queue. The
// caller holds b.mu.
func (b *breakers) requestTestRetries(recovered destination) {
	requested := 0
	for dest, br := range b.open {
		if br.rejects && dest != recovered {
			b.retryNow(event.WaitingFilter{Destination: dest.id(), Limit: 1})
			requested++
		}
		if requested == maxRetriedDestinations {
			return
		}
	}
}

// closeRejecting closes the breaker of a destination that no longer rejects messages, and asks the relay to retry the waiting events. The
// caller holds b.mu.
func (b *breakers) closeRejecting(dest destination) {
	if br := b.open[dest]; br.wasLogged {
		b.log.Info("a queue accepts messages again", "exchange", dest.exchange, "routing_key", dest.routingKey,
			"held_for", br.lastNackAt.Sub(br.openedAt).Round(time.Millisecond))
	}
	delete(b.open, dest)
	b.retryNow(event.WaitingFilter{Destination: dest.id()})
}
