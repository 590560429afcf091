package publisher

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/chans"
)

// resendDelay is the RetryAfter of an event that could not be written to its channel, usually because a new one is being opened.
const resendDelay = 50 * time.Millisecond

// deliveryKey is all that a return tells about its message. So no key may be in flight twice.
type deliveryKey struct{ messageID, outbox string }

func keyOf(messageID string, headers amqp.Table) deliveryKey {
	outbox, _ := headers["x-outbox"].(string)
	return deliveryKey{messageID, outbox}
}

// delivery is a message that was written to a channel.
type delivery struct {
	key       deliveryKey
	channel   *channel
	sentAt    time.Time
	confirm   atomic.Pointer[amqp.DeferredConfirmation] // nil while the message is being written
	isDelayed bool                                      // whether a delayed exchange keeps the message although it returns it
	returned  bool                                      // whether RabbitMQ has returned it; guarded by session.mu
}

// isOver reports whether RabbitMQ has answered the message, or its channel is closed.
func (d *delivery) isOver() bool {
	confirm := d.confirm.Load()
	return confirm != nil && chans.Received(confirm.Done())
}

// send waits for room in the write buffer, and sends m on ch, or on the main channel if ch is nil. If it can't, it sets the outcome of m,
// and returns nil.
func (s *session) send(m *message, ch *channel) *delivery {
	content, err := m.content(s.frameMax)
	if err != nil {
		m.outcome = event.Outcome{Verdict: event.Unsendable, Reason: err.Error()}
		return nil
	}
	select {
	case <-s.socket.turn:
		defer s.socket.endTurn()
	case <-m.ctx.Done():
	case <-s.ctx.Done():
	}
	if s.ctx.Err() != nil || m.ctx.Err() != nil {
		m.handBack("not sent: "+errorText(cmp.Or(context.Cause(s.ctx), errStopping)), 0)
		return nil
	}
	d := &delivery{
		key: keyOf(content.MessageId, content.Headers), channel: ch, sentAt: time.Now(),
		isDelayed: slices.Contains(s.opts.DelayedExchanges, m.dest.exchange) && hasDelay(content.Headers),
	}
	if !s.remember(d) {
		m.handBack("its last attempt still waits for a confirm", spareRetryDelay)
		return nil
	}
	// By default a message is mandatory even with --unroutable=accept, so that the relay can count the returned ones.
	mandatory, immediate := m.NeedsQueue(true), false
	confirm, err := d.channel.PublishWithDeferredConfirm(m.dest.exchange, m.dest.routingKey, mandatory, immediate, content)
	if err != nil { // RabbitMQ discards a message that it has received only in part
		s.forget(d)
		m.handBack("no channel to RabbitMQ: "+errorText(err), resendDelay)
		return nil
	}
	d.confirm.Store(confirm)
	return d
}

// awaitConfirm waits for RabbitMQ's answer to a delivery of m, and sets the outcome. If none comes before ctx is done or the channel is
// closed, it returns the reason.
func (s *session) awaitConfirm(ctx context.Context, m *message, d *delivery) (cause error) {
	confirm := d.confirm.Load()
	select {
	case <-confirm.Done():
	case <-d.channel.ctx.Done():
	case <-ctx.Done():
	}
	// When a channel is closed, the AMQP client reports a nack for each message without an answer.
	if d.isOver() && (confirm.Acked() || !d.channel.IsClosed() || d.channel.isRetired.Load()) {
		if m.outcome = answerOutcome(m.dest, confirm.Acked(), s.forget(d) && !d.isDelayed); !confirm.Acked() {
			chans.Signal(s.nacked)
		}
		return nil
	}
	select {
	case <-d.channel.ctx.Done():
	case <-ctx.Done():
		m.outcome = unknownOutcome(errStopping)
		return errStopping
	}
	cause = context.Cause(d.channel.ctx)
	m.outcome = unknownOutcome(cause)
	switch {
	case isOnlyChannelClosed(cause):
		s.forget(d)
	case s.awaitSeparation(ctx): // the cause may be another outbox, so nothing is recorded, and the cause is not wrapped
		cause = errors.New("the connection that several outboxes share was lost: " + errorText(cause))
		m.outcome = unknownOutcome(cause)
	case isCausedByEvent(cause):
		s.history.recordInFlightAtClose(m.ID)
	case errors.Is(cause, errConfirmTimeout):
		s.history.recordRiskyType(m.Type)
		m.outcome.TimedOut = time.Since(d.sentAt) >= s.opts.ConfirmTimeout
	}
	return cause
}

// awaitSeparation reports whether s is lost, and outboxes have left the Publisher for that reason. It waits for this decision, which Run
// makes at once, unless ctx is done first.
func (s *session) awaitSeparation(ctx context.Context) bool {
	if s.ctx.Err() == nil {
		return false
	}
	select {
	case <-s.closing:
		return s.isSeparated
	case <-ctx.Done():
		return false
	}
}

// unconfirmedOutboxes returns the outboxes that have messages without an ack, the one with the oldest message first. That one is most
// likely the cause if the connection is lost, because all later messages may only have waited behind it.
func (s *session) unconfirmedOutboxes() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	oldest := map[string]time.Time{}
	for key, d := range s.inFlight {
		if confirm := d.confirm.Load(); confirm != nil && confirm.Acked() {
			continue
		}
		if sentAt, ok := oldest[key.outbox]; !ok || d.sentAt.Before(sentAt) {
			oldest[key.outbox] = d.sentAt
		}
	}
	return slices.SortedFunc(maps.Keys(oldest), func(a, b string) int { return oldest[a].Compare(oldest[b]) })
}

// remember adds a delivery to those in flight, on the main channel unless it has one. It returns false if its key is in flight already.
func (s *session) remember(d *delivery) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if earlier := s.inFlight[d.key]; earlier != nil {
		if !earlier.isOver() {
			return false
		}
		s.readReturns(earlier.channel)
	}
	if d.channel == nil {
		d.channel = s.main
	}
	s.inFlight[d.key] = d
	return true
}

// forget undoes remember, and reports whether RabbitMQ has returned the message. A return comes before the confirm.
func (s *session) forget(d *delivery) (returned bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readReturns(d.channel)
	if s.inFlight[d.key] == d {
		delete(s.inFlight, d.key)
	}
	return d.returned
}

// oldestUnanswered returns when the oldest message without an answer was sent, or the current time if there is none. It also forgets the
// deliveries that are over, because an Await that has ended early leaves them behind.
func (s *session) oldestUnanswered() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	oldest := time.Now()
	for key, d := range s.inFlight {
		if d.isOver() && !s.conn.IsClosed() { // after a loss all are over, and unconfirmedOutboxes needs them
			s.readReturns(d.channel)
			delete(s.inFlight, key)
		} else if d.sentAt.Before(oldest) {
			oldest = d.sentAt
		}
	}
	return oldest
}

func (s *session) readMainReturns() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readReturns(s.main)
	s.readReturns(s.former)
}

// readReturns empties the returns of ch, which may be nil, and marks the returned deliveries. The caller holds s.mu.
func (s *session) readReturns(ch *channel) {
	for ch != nil && len(ch.returns) > 0 { // never blocks, because only this function receives
		r := <-ch.returns
		if d := s.inFlight[keyOf(r.MessageId, r.Headers)]; d != nil && d.channel == ch {
			d.returned = true
		}
	}
}
