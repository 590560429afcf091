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
var errConfirmTimeout = errors.New("RabbitMQ gave no confirm in time (--confirm-timeout)")

const immediate = false // a flag of all messages

// batch contains the events of one call of Publish, and their outcomes. All events are sent on the same session.
type batch struct {
	*Publisher
	session    *session
	events     []event.Event
	outcomes   []event.Outcome              // one for each event, in the same order
	confirms   []*amqp.DeferredConfirmation // one for each event, in the same order; nil if the event was not sent on the main channel
	probes     map[int]chan event.Outcome   // receive the outcomes of probes, by index of the event
	postponed  []int                        // indices of the events that wait for the result of another event's probe
	sentCount  int64                        // number of events that were sent on the main channel
	lastSentAt time.Duration                // session.unblockedTime() when the last event was sent; the confirm timeout begins then
}

// send publishes the events, except those that the breaker postpones. If RabbitMQ does not read from the connection, send may block until
// ctx is done. The caller holds publishMu.
func (b *batch) send(ctx context.Context) {
	defer context.AfterFunc(ctx, func() { b.session.socket.setBufferUnlimited(true) })()
	now := time.Now()
	for i := range b.events {
		if b.publish(ctx, i, now) != nil {
			b.postponed = append(b.postponed, i)
		}
	}
	b.lastSentAt = b.session.unblockedTime()
}

// sendPostponed publishes the postponed events in order, each as soon as the breaker has decided about it.
func (b *batch) sendPostponed(ctx, awaitCtx context.Context) {
	defer context.AfterFunc(ctx, func() { b.session.socket.setBufferUnlimited(true) })()
	for len(b.postponed) > 0 && awaitCtx.Err() == nil {
		b.publishMu.Lock()
		askAgain := b.publish(ctx, b.postponed[0], time.Now())
		b.publishMu.Unlock()
		if askAgain == nil {
			b.postponed = b.postponed[1:]
			continue
		}
		select {
		case <-askAgain:
		case <-ctx.Done():
		case <-awaitCtx.Done():
		}
	}
	b.lastSentAt = b.session.unblockedTime()
}

// notReadyReason returns the reason why no event can be sent now, or "" if events can be sent.
func (b *batch) notReadyReason(ctx context.Context) string {
	switch {
	case b.session.isLost():
		return "the connection to RabbitMQ was lost: " + errorText(b.session.lossCause)
	case ctx.Err() != nil || b.isStopped:
		return "the relay is stopping"
	case b.session.blocked.Load():
		return "RabbitMQ is blocking publishers"
	case b.session.inFlight.Load() >= int64(b.opts.MaxInFlight):
		return "too many events are in flight"
	}
	return ""
}

// publish sends the event with index i, or sets its outcome. If the breaker can't decide yet, publish returns a channel that is closed when
// it should be called again. The caller holds publishMu.
func (b *batch) publish(ctx context.Context, i int, now time.Time) (askAgain <-chan struct{}) {
	if b.outcomes[i].Reason = b.notReadyReason(ctx); b.outcomes[i].Reason != "" {
		return nil
	}
	dest, msg, err := b.builder.build(&b.events[i], b.session.frameMax)
	if err != nil {
		b.outcomes[i] = event.Outcome{Verdict: event.Unsendable, Reason: err.Error()}
		return nil
	}
	d := b.breaker.admit(&b.events[i], dest, now)
	if pr := d.probe; pr != nil {
		if b.probes == nil {
			b.probes = map[int]chan event.Outcome{}
		}
		result, p, s := make(chan event.Outcome, 1), b.Publisher, b.session
		b.probes[i] = result
		p.goroutines.Go(func() { p.runProbe(ctx, s, pr, result) })
	}
	if !d.send {
		b.outcomes[i] = d.outcome
		return d.askAgain
	}
	if b.confirms[i], err = b.session.ch.PublishWithDeferredConfirm(dest.exchange, dest.routingKey, isMandatory(&b.events[i]), immediate, msg); err != nil {
		// RabbitMQ discards a message that it has received only in part, so this event counts as not sent.
		b.outcomes[i].Reason = "the connection to RabbitMQ was lost: " + errorText(err)
		return nil
	}
	b.sentCount++
	b.session.inFlight.Add(1)
	return nil
}

// collectConfirms waits for the confirms of all events that were sent on the main channel, and sets the outcomes of the confirmed events.
// It returns the indices of the unconfirmed events, and the reason why they have no confirm. After a timeout it closes the session, because
// a queue that gives no confirms soon keeps RabbitMQ from reading the later messages on the same channel.
func (b *batch) collectConfirms(ctx context.Context) (unconfirmed []int, cause error) {
	defer b.session.inFlight.Add(-b.sentCount)
	for i, confirm := range b.confirms {
		if confirm == nil {
			continue
		}
		if cause == nil {
			cause = b.session.awaitConfirm(ctx, confirm, b.lastSentAt+b.opts.ConfirmTimeout)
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
	if isConfirmTimeout(cause) {
		if since, missing := b.session.socket.sinceLastRead(); missing { // so the connection is the cause, and not a queue
			cause = fmt.Errorf("RabbitMQ has sent nothing for %s, not even a heartbeat", since.Round(time.Second))
		}
		b.session.abort(cause)
	}
	return unconfirmed, cause
}

// outcome returns the outcome of the event with index i, which must have been sent. If RabbitMQ has not answered yet, confirmed is false.
// When the channel is closed, the AMQP client reports a nack for each event without an answer. So a nack counts as an answer from RabbitMQ
// only if the channel is still open.
func (b *batch) outcome(i int) (_ event.Outcome, confirmed bool) {
	e, confirm := &b.events[i], b.confirms[i]
	switch {
	case !isClosed(confirm.Done()), !confirm.Acked() && b.session.ch.IsClosed():
		return event.Outcome{}, false
	case confirm.Acked() && !b.session.takeReturn(e.ID):
		return event.Outcome{Verdict: event.Acked}, true
	}
	return confirmedOutcome(b.builder.destinationOf(e), confirm.Acked(), true), true
}

// confirmedOutcome returns the outcome of an event that RabbitMQ has answered with an ack or a nack.
func confirmedOutcome(dest destination, isAcked, isReturned bool) event.Outcome {
	switch {
	case !isAcked:
		return event.Outcome{Verdict: event.Nacked, Reason: fmt.Sprintf("RabbitMQ did not accept it (basic.nack): a queue bound to %s is full, "+
			"has no leader, or has failed; no attempt is spent, and it is sent again when the queue accepts messages", dest)}
	case !isReturned:
		return event.Outcome{Verdict: event.Acked}
	case dest.exchange == "":
		return event.Outcome{Verdict: event.Returned, Code: amqp.NoRoute, Reason: fmt.Sprintf("there is no queue %q (312 NO_ROUTE)", dest.routingKey)}
	}
	return event.Outcome{Verdict: event.Returned, Code: amqp.NoRoute, Reason: fmt.Sprintf("no queue is bound to %s (312 NO_ROUTE)", dest)}
}

// awaitConfirm waits until RabbitMQ has confirmed or rejected an event, or the channel is closed, and then returns nil. It returns an error
// if the session is lost, ctx is done, or unblockedTime reaches timeoutAt. So the time for which RabbitMQ blocks publishers does not count.
func (s *session) awaitConfirm(ctx context.Context, confirm *amqp.DeferredConfirmation, timeoutAt time.Duration) error {
	for !isClosed(confirm.Done()) {
		left := timeoutAt - s.unblockedTime()
		if left <= 0 && !s.blocked.Load() && !s.isLost() {
			return errConfirmTimeout
		}
		select {
		case <-confirm.Done():
		case <-time.After(max(left, 100*time.Millisecond)):
		case <-s.lost:
			return s.lossCause
		case <-ctx.Done():
			return errStopping
		}
	}
	return nil
}

// unknownOutcome returns the outcome of an event that was sent but not confirmed. cause is the reason why no confirm came.
func unknownOutcome(cause error) event.Outcome {
	reason := "sent, but no confirm came: " + errorText(cause)
	if errors.Is(cause, errStopping) {
		reason = "sent, but the relay stopped before a confirm came"
	}
	return event.Outcome{Verdict: event.Unknown, Reason: reason}
}
