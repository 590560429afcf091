package publisher

import (
	"context"
	"errors"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
)

// errConfirmTimeout means that RabbitMQ did not confirm an event within Options.ConfirmTimeout.
var errConfirmTimeout = errors.New("no confirm in time")

// batch contains the events of one call of Publish, and their outcomes. All events are sent on the same session.
type batch struct {
	session        *session
	builder        *messageBuilder
	breakers       *breakers
	ignoreBreakers bool // whether to send events even if the circuit breaker of their destination is open
	events         []event.Event
	outcomes       []event.Outcome              // one for each event, in the same order
	confirms       []*amqp.DeferredConfirmation // one for each event, in the same order; nil if the event was not sent
	sentCount      int64                        // number of events that were sent
	lastSentAt     time.Duration                // session.unblockedTime() when the last event was sent; the confirm timeout begins then
}

func newBatch(s *session, builder *messageBuilder, b *breakers, events []event.Event) *batch {
	return &batch{
		session: s, builder: builder, breakers: b, events: events,
		outcomes: make([]event.Outcome, len(events)), confirms: make([]*amqp.DeferredConfirmation, len(events)),
	}
}

// unsentOutcomes returns the outcomes of events that were not sent. They have the verdict Unsent and the given reason.
func unsentOutcomes(events []event.Event, reason string) []event.Outcome {
	outcomes := make([]event.Outcome, len(events)) // Unsent is the zero value of the verdict
	for i := range outcomes {
		outcomes[i].Reason = reason
	}
	return outcomes
}

// send publishes up to limit events. It stops when ctx is done, the session is lost, or RabbitMQ blocks publishers. The remaining events
// get the outcome Unsent. If RabbitMQ does not read from the connection, send may block until ctx is done.
func (b *batch) send(ctx context.Context, limit int64) {
	defer context.AfterFunc(ctx, func() { b.session.socket.setBufferUnlimited(true) })()
	for i := range b.events {
		reason := b.notReadyReason(ctx)
		if reason == "" && b.sentCount == limit {
			reason = "too many events are in flight"
		}
		if reason == "" {
			reason = b.publish(i)
		}
		if reason != "" {
			copy(b.outcomes[i:], unsentOutcomes(b.events[i:], reason))
			break
		}
	}
	b.lastSentAt = b.session.unblockedTime()
}

// notReadyReason returns the reason why no event can be sent now, or "" if events can be sent.
func (b *batch) notReadyReason(ctx context.Context) string {
	select {
	case <-b.session.lost:
		return "the connection to RabbitMQ was lost: " + errorText(b.session.lossCause)
	case <-ctx.Done():
		return "the relay is stopping"
	default:
	}
	if b.session.blocked.Load() {
		return "RabbitMQ is blocking publishers"
	}
	return ""
}

// publish sends the event with index i. If the event is invalid, or has to wait because its destination does not accept messages at
// present, publish sets the event's outcome instead of sending it. If the connection is lost, publish returns the reason why no more events
// can be sent. In all other cases it returns "".
func (b *batch) publish(i int) (stopReason string) {
	dest, msg, err := b.builder.build(&b.events[i], b.session.frameMax)
	if err != nil {
		b.outcomes[i] = event.Outcome{Verdict: event.Unsendable, Reason: err.Error()}
		return ""
	}
	if !b.ignoreBreakers {
		if outcome, wait := b.breakers.mustWait(&b.events[i], dest); wait {
			b.outcomes[i] = outcome
			return ""
		}
	}
	const mandatory, immediate = true, false
	confirm, err := b.session.ch.PublishWithDeferredConfirm(dest.exchange, dest.routingKey, mandatory, immediate, msg)
	if err != nil {
		// RabbitMQ discards a message that it has received only in part, so this event counts as not sent.
		return "the connection to RabbitMQ was lost: " + errorText(err)
	}
	b.confirms[i] = confirm
	b.sentCount++
	return ""
}

// collectConfirms waits for the confirms of all events that were sent, and sets the outcomes of the confirmed events. It returns the indices
// of the unconfirmed events, and the reason why they have no confirm. If this reason is errConfirmTimeout, the caller has to close the
// session with abandonSession, because the confirms of later events are delayed, too.
func (b *batch) collectConfirms(ctx context.Context, timeout time.Duration) (unconfirmed []int, cause error) {
	// Unconfirmed events still count as in flight, because RabbitMQ may return them later. The channel for returned messages must have room
	// for them.
	defer func() { b.session.inFlight.Add(int64(len(unconfirmed)) - b.sentCount) }()
	w := &confirmWaiter{session: b.session, timeoutAt: b.lastSentAt + timeout}
	defer w.stop()
	for i, confirm := range b.confirms {
		if confirm == nil {
			continue
		}
		if cause == nil {
			cause = w.wait(ctx, confirm)
		}
		outcome, confirmed := b.outcome(i)
		if !confirmed {
			unconfirmed = append(unconfirmed, i)
		}
		b.outcomes[i] = outcome
	}
	if len(unconfirmed) == 0 {
		return nil, nil
	}
	if cause == nil {
		// No wait failed, but some events have no confirm. This happens if the channel is closed, because the AMQP client then unblocks all
		// waits. Wait until the cause is known.
		<-b.session.lost
		cause = b.session.lossCause
	}
	if b.session.socket.timedOut.Load() {
		// The socket was closed because RabbitMQ read nothing for the whole confirm timeout. The probable cause is a stuck queue, so return
		// the same error as for a missing confirm.
		cause = errConfirmTimeout
	}
	return unconfirmed, cause
}

// abandonSession closes the session after a confirm timeout, because a queue that gives no confirms soon keeps RabbitMQ from reading the
// later messages on the same channel. It returns the cause. If RabbitMQ does not even send heartbeats, the cause is the connection.
// Otherwise it is the destination of the first unconfirmed event, and abandonSession opens the circuit breaker of this destination.
func (b *batch) abandonSession(firstUnconfirmed int, timeout time.Duration) (cause error) {
	if since, missing := b.session.socket.sinceLastRead(); missing {
		cause = fmt.Errorf("RabbitMQ has sent nothing for %s, not even a heartbeat", since.Round(time.Second))
	} else {
		dest := b.builder.destinationOf(&b.events[firstUnconfirmed])
		b.breakers.openUnresponsive(dest)
		cause = fmt.Errorf("RabbitMQ gave no confirm in %s (--confirm-timeout) for %s", timeout, dest)
	}
	b.session.abort(cause)
	return cause
}

// outcome returns the outcome of the event with index i, which must have been sent. If RabbitMQ has not answered yet, confirmed is false.
// When the channel is closed, the AMQP client reports a nack for each event without an answer. So a nack counts as an answer from RabbitMQ
// only if the channel is still open.
func (b *batch) outcome(i int) (_ event.Outcome, confirmed bool) {
	e, confirm := &b.events[i], b.confirms[i]
	select {
	case <-confirm.Done():
	default:
		return event.Outcome{}, false
	}
	switch {
	case confirm.Acked() && !b.session.takeReturn(e.ID):
		return event.Outcome{Verdict: event.Acked}, true
	case confirm.Acked():
		return event.Outcome{Verdict: event.Returned, Code: amqp.NoRoute, Reason: returnedReason(b.builder.destinationOf(e))}, true
	case b.session.ch.IsClosed():
		return event.Outcome{}, false
	}
	return event.Outcome{Verdict: event.Nacked, Reason: rejectedReason(b.builder.destinationOf(e))}, true
}

// returnedReason returns the text for the last_error column of events that RabbitMQ returned.
func returnedReason(dest destination) string {
	if dest.exchange == "" {
		return fmt.Sprintf("there is no queue %q (312 NO_ROUTE)", dest.routingKey)
	}
	return fmt.Sprintf("no queue is bound to %s (312 NO_ROUTE)", dest)
}

// confirmWaiter waits for the confirms of a batch, one after another. There is one timeout for the whole batch. The time for which RabbitMQ
// blocks publishers does not count.
type confirmWaiter struct {
	session   *session
	timeoutAt time.Duration // value of session.unblockedTime() at which the wait times out; this clock stops while RabbitMQ blocks publishers
	timer     *time.Timer   // wakes up wait when it may have timed out; nil until wait has to block
}

// wait waits until RabbitMQ has confirmed or rejected an event, and then returns nil. It returns an error if the connection is lost, the
// timeout is over, or ctx is done. It also returns nil if the channel was closed, because the AMQP client then unblocks all waits.
func (w *confirmWaiter) wait(ctx context.Context, confirm *amqp.DeferredConfirmation) error {
	select {
	case <-confirm.Done():
		return nil
	default:
	}
	if w.timer == nil {
		w.timer = time.NewTimer(w.timeLeft())
	}
	for {
		if w.timeLeft() <= 0 && !w.session.blocked.Load() {
			select {
			case <-w.session.lost:
				return w.session.lossCause
			default:
				return errConfirmTimeout
			}
		}
		select {
		case <-confirm.Done():
			return nil
		case <-w.session.lost:
			return w.session.lossCause
		case <-ctx.Done():
			return errStopping
		case <-w.timer.C:
			w.timer.Reset(max(w.timeLeft(), 100*time.Millisecond))
		}
	}
}

// timeLeft returns the time until the wait times out.
func (w *confirmWaiter) timeLeft() time.Duration { return w.timeoutAt - w.session.unblockedTime() }

func (w *confirmWaiter) stop() {
	if w.timer != nil {
		w.timer.Stop()
	}
}

// unknownOutcome returns the outcome of an event that was sent but not confirmed. cause is the reason why no confirm came.
func unknownOutcome(cause error) event.Outcome {
	reason := "sent, but no confirm came: " + errorText(cause)
	if errors.Is(cause, errStopping) {
		reason = "sent, but the relay stopped before a confirm came"
	}
	return event.Outcome{Verdict: event.Unknown, Reason: reason}
}
