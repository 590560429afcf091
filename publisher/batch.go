package publisher

import (
	"context"
	"sync"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// reopenRetryDelay is the RetryAfter of an event that could not be written to its channel, usually because a new one is being opened.
const reopenRetryDelay = 50 * time.Millisecond

// batch contains the events of one call of Publish. All of them are sent on the same session.
type batch struct {
	*Publisher
	session  *session
	messages []message      // one for each event, in the same order
	onMain   []*message     // those that were sent on the main channel
	alone    sync.WaitGroup // the goroutines that send messages on spare channels
}

// sendUnlessAlone sends m on the main channel, or sets its outcome. If m has to be sent alone, it only returns the pool to use.
func (b *batch) sendUnlessAlone(ctx context.Context, m *message) sparePool {
	risk, denied := b.history.assess(&m.event, b.builder.exchangeOf(&m.event))
	switch reason := b.session.notReadyReason(ctx); {
	case reason != "":
		m.outcome.Store(&event.Outcome{Reason: reason})
	case denied != nil:
		m.outcome.Store(denied)
	case risk == connectionRisk:
		return b.session.singleSpare
	case risk == channelRisk, b.session.isOnMainChannel(m.event.ID):
		return b.session.spares
	case b.send(ctx, m, nil):
		b.onMain = append(b.onMain, m)
	}
	return nil
}

// notReadyReason returns the reason why no event can be sent now, or "" if events can be sent.
func (s *session) notReadyReason(ctx context.Context) string {
	switch {
	case s.isLost():
		return "the connection to RabbitMQ was lost: " + errorText(s.lossCause)
	case ctx.Err() != nil:
		return errStopping.Error()
	case s.blocked.Load():
		return "RabbitMQ is blocking publishers"
	}
	return ""
}

// send waits for room in the write buffer, and sends m on ch, or on the main channel if ch is nil. If it can't, it sets the outcome of m and
// returns false.
func (b *batch) send(ctx context.Context, m *message, ch *channel) bool {
	select {
	case b.sendLock <- struct{}{}:
		defer func() { <-b.sendLock }()
		b.session.socket.awaitRoom(ctx)
	case <-ctx.Done():
	}
	if reason := b.session.notReadyReason(ctx); reason != "" {
		m.outcome.Store(&event.Outcome{Reason: reason})
		return false
	}
	dest, content, err := b.builder.build(&m.event, b.session.frameMax)
	if err != nil {
		m.outcome.Store(&event.Outcome{Verdict: event.Unsendable, Reason: err.Error()})
		return false
	}
	m.dest = dest
	if err := b.session.publish(ch, m, content); err != nil {
		m.outcome.Store(&event.Outcome{Reason: "no channel to RabbitMQ: " + errorText(err), RetryAfter: reopenRetryDelay})
		return false
	}
	return true
}

// finish sends the messages that need a spare channel, and returns when all messages have an outcome.
func (b *batch) finish(ctx context.Context, postponed []*message) {
	waitingSince := b.session.unblockedTime()
	for _, m := range postponed {
		b.sendPostponed(ctx, m, waitingSince)
	}
	timeoutAt := b.session.unblockedTime() + b.opts.ConfirmTimeout
	for _, m := range b.onMain {
		o, _ := b.awaitOutcome(m, timeoutAt)
		m.outcome.Store(&o)
		b.session.release(m)
	}
	b.alone.Wait()
}

// awaitOutcome waits for the confirm of a message that was sent, until unblockedTime reaches timeoutAt. It returns the outcome, and the
// reason if no confirm came.
func (b *batch) awaitOutcome(m *message, timeoutAt time.Duration) (_ event.Outcome, cause error) {
	s := b.session
	if !s.awaitConfirm(m, timeoutAt) {
		s.abortAfterTimeout()
	}
	if o, ok := b.confirmedOutcome(m); ok {
		if o.Verdict == event.Nacked {
			select {
			case s.nacked <- struct{}{}:
			default:
			}
		}
		return o, nil
	}
	cause = s.awaitCloseCause(m.channel)
	timedOut := isConfirmTimeout(cause) && s.unblockedTime() >= timeoutAt
	if s.socket.timedOut.Load() { // RabbitMQ has read nothing for the whole confirm timeout, probably because of a stuck queue
		cause, timedOut = errConfirmTimeout, true
	}
	if isCausedByEvent(cause) {
		b.history.recordSuspect(m.event.ID, cause)
	} else if isConfirmTimeout(cause) {
		b.history.recordSilence(m.event.Type)
	}
	o := unknownOutcome(cause)
	o.TimedOut = timedOut
	return o, cause
}

// confirmedOutcome returns the outcome of a message, or false if RabbitMQ has not answered it. When a channel is closed, the AMQP client
// reports a nack for each message without an answer. So a nack counts as an answer only if the channel is still open.
func (b *batch) confirmedOutcome(m *message) (_ event.Outcome, ok bool) {
	confirm := m.confirm.Load()
	if confirm == nil || !isClosed(confirm.Done()) || !confirm.Acked() && m.channel.IsClosed() {
		return event.Outcome{}, false
	}
	return answerOutcome(m.dest, confirm.Acked(), b.session.isReturned(m) && !b.opts.isDelayed(m)), true
}

// outcomes returns the outcomes of all messages, as far as they are known. It may be called while finish runs.
func (b *batch) outcomes() []event.Outcome {
	outcomes := make([]event.Outcome, len(b.messages))
	for i := range b.messages {
		m := &b.messages[i]
		if o := m.outcome.Load(); o != nil {
			outcomes[i] = *o
		} else if o, ok := b.confirmedOutcome(m); ok {
			outcomes[i] = o
		} else {
			outcomes[i] = unknownOutcome(errStopping)
		}
	}
	return outcomes
}
