package publisher

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// This file contains the circuit breakers for unresponsive destinations, which give no confirms.

// maxRetryLateness is how long after the planned time the relay still expects the retry of an event for an unresponsive destination. If the
// relay has not retried any by then, another relay has probably sent the waiting events.
const maxRetryLateness = 10 * time.Second

// probe is an event that is sent to find out whether an unresponsive destination works again.
type probe struct {
	event   event.Event
	breaker *breaker // the breaker of the event's destination
}

// unresponsiveReason returns the text that the last_error column contains while an event waits for an unresponsive destination.
func unresponsiveReason(dest destination) string {
	return dest.String() + " gives no confirms: one event is tried at a time"
}

// openUnresponsive opens the breaker of a destination that gave no confirm in time.
func (b *breakers) openUnresponsive(dest destination) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if br := b.open[dest]; br != nil && br.rejects {
		delete(b.open, dest)
	}
	if b.open[dest] == nil && b.add(dest, false).wasLogged {
		b.log.Warn("a destination gives no confirms: its events wait, one is tried at a time", "exchange", dest.exchange, "routing_key", dest.routingKey)
	}
}

// delayUnresponsive returns how long an event for an unresponsive destination has to wait. It also proposes the event as the next test
// event. The caller holds b.mu.
//
// The delay is half of the time since the breaker opened, so the waiting events are retried at growing intervals. If no event has come for
// much longer than that, another relay has probably sent the events that were waiting. This event then counts as the first one of a new
// outage, and gets the shortest delay.
func (b *breakers) delayUnresponsive(e *event.Event, br *breaker) time.Duration {
	if time.Since(br.lastEventAt) > br.lastEventAt.Sub(br.openedAt)+maxRetryLateness {
		br.openedAt = time.Now()
	}
	br.lastEventAt = time.Now()
	b.proposeTest(probe{*e, br})
	return max(time.Since(br.openedAt)/2, time.Second)
}

// proposeTest proposes t as the next test event. If another event is already proposed, proposeTest keeps the one whose destination was
// tested longer ago. So all unresponsive destinations are tested in turn. The caller holds b.mu.
func (b *breakers) proposeTest(t probe) {
	select {
	case other := <-b.nextTest:
		if !t.breaker.lastTestAt.Before(other.breaker.lastTestAt) {
			t = other
		}
	default:
	}
	b.nextTest <- t // never blocks, because only this function sends, and the channel has room for one
}

// testUnresponsive sends test events to unresponsive destinations, one after another, until ctx is done. If RabbitMQ answers, the breaker
// of the destination is closed. The status of a test event in the outbox table does not change, so the relay later sends the event again,
// with the same id. testUnresponsive also removes breakers that are no longer needed.
func (p *Publisher) testUnresponsive(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			p.breakers.removeUnneeded()
		case t := <-p.breakers.nextTest:
			p.breakers.recordTest(t.breaker)
			sender := newIsolatedSender(p)
			outcome := sender.send(ctx, &t.event)
			sender.close()
			switch dest := sender.builder.destinationOf(&t.event); {
			case outcome.Verdict > event.Unknown || outcome.Code != 0: // RabbitMQ has answered, even if it denied the event
				p.breakers.recordResponse(dest)
			case isConnectionLimit(sender.fatalErr):
				p.breakers.allowTestOnMainSession(dest)
			}
		}
	}
}

// recordTest records that a test event is sent now. br is the breaker of its destination.
func (b *breakers) recordTest(br *breaker) {
	b.mu.Lock()
	defer b.mu.Unlock()
	br.lastTestAt = time.Now()
}

// allowTestOnMainSession lets the relay send the next event for an unresponsive destination on the main session. It is called only if
// RabbitMQ denies a second connection. If the event gets no confirm, the relay has to reconnect, which delays all other events by the
// confirm timeout.
func (b *breakers) allowTestOnMainSession(dest destination) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if br := b.open[dest]; br != nil && !br.rejects {
		br.testOnMainSession, br.wasTestedOnMainSession = true, true
	}
}

// recordResponse is called when RabbitMQ has answered a test event. It closes the destination's breaker, unless the destination now rejects
// messages.
func (b *breakers) recordResponse(dest destination) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if br := b.open[dest]; br != nil && !br.rejects {
		b.closeUnresponsive(dest)
	}
}

// closeUnresponsive closes the breaker of an unresponsive destination, and asks the relay to retry the waiting events. The caller holds
// b.mu.
func (b *breakers) closeUnresponsive(dest destination) {
	if br := b.open[dest]; br.wasLogged {
		b.log.Info("a destination gives confirms again", "exchange", dest.exchange, "routing_key", dest.routingKey,
			"held_for", time.Since(br.openedAt).Round(time.Millisecond))
	}
	delete(b.open, dest)
	b.retryNow(event.WaitingFilter{Destination: dest.id()})
}
