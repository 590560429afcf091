package publisher

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

const (
	// spareChannels is the number of spare channels. Events that may close the connection, or whose type gets no confirms, are called
	// suspects. They share one additional channel, so that they can't occupy all the others.
	spareChannels = 4
	// spareTimeout is how long a batch waits for spare channels. So a crowd of events for missing exchanges does not keep the others waiting.
	spareTimeout = 500 * time.Millisecond
	// spareRetryDelay is the RetryAfter of an event that has found no spare channel.
	spareRetryDelay = time.Second
)

// message is an event on its way through one call of Publish.
type message struct {
	*event.Event
	ctx         context.Context // the message is not sent after it is done
	dest, usual destination     // see router.route

	outcome    event.Outcome      // Unsent at first
	needsSpare bool               // whether it waits for a spare channel
	onMain     *delivery          // set while its confirm on the main channel is awaited
	onSpare    chan event.Outcome // set while its outcome on a spare channel is awaited
}

// handBack says why m is not sent. The verdict stays Unsent, or Unknown if m was sent before.
func (m *message) handBack(reason string, retryAfter time.Duration) {
	m.outcome.Reason, m.outcome.RetryAfter = reason, retryAfter
}

// sendUnlessRisky sends m on the main channel, or sets its outcome, or notes that it needs a spare channel.
func (s *session) sendUnlessRisky(m *message) {
	isRisky, denied := s.history.assess(m.Event, m.dest.exchange)
	wasSent := m.outcome.Verdict == event.Unknown // so it may have closed its channel
	m.needsSpare = false
	switch {
	case s.blocked.Load():
		m.handBack("RabbitMQ is blocking publishers", 0)
	case denied != nil:
		m.outcome = *denied
	case isRisky || wasSent:
		m.needsSpare = true
	default:
		m.onMain = s.send(m, nil)
	}
}

// finish sends the messages of a batch that need a spare channel, and waits for all outcomes. If RabbitMQ closes the main channel, it does
// the same again with the messages that had no confirm.
func (s *session) finish(ctx context.Context, batch []message) {
	for again := true; again; {
		again = false
		s.sendOnSpares(ctx, batch)
		for i := range batch {
			switch m := &batch[i]; {
			case m.onMain != nil:
				m.needsSpare, m.onMain = isOnlyChannelClosed(s.awaitConfirm(ctx, m, m.onMain)), nil
				again = again || m.needsSpare
			case m.onSpare != nil:
				select {
				case m.outcome = <-m.onSpare:
				case <-ctx.Done():
					m.outcome = unknownOutcome(errStopping)
				}
				m.onSpare = nil
			}
		}
	}
}

// sendOnSpares hands the messages that need a spare channel to one, as soon as it is free. After spareTimeout it hands the rest back.
func (s *session) sendOnSpares(ctx context.Context, batch []message) {
	if !slices.ContainsFunc(batch, func(m message) bool { return m.needsSpare }) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, spareTimeout)
	defer cancel()
	for i := range batch {
		m := &batch[i]
		if m.needsSpare {
			s.sendUnlessRisky(m) // meanwhile RabbitMQ may have confirmed or denied another event for the same exchange
		}
		if !m.needsSpare {
			continue
		}
		m.needsSpare = false
		switch {
		case !s.history.isSuspect(m.Event):
			s.handOver(ctx, m, s.spares)
		case s.history.mustGiveWay(m.Type):
			m.handBack("it needs a channel of its own, and another event type has waited longer", spareRetryDelay)
		case !s.handOver(ctx, m, s.spareForSuspects):
			s.history.reserveTurn(m.Type)
		}
	}
}

// handOver waits until one of the spare channels takes m, and reports whether one did. If ctx is done or the session is lost first, it
// hands m back.
func (s *session) handOver(ctx context.Context, m *message, spares chan<- *message) bool {
	alone := *m // a copy, because the spare channel goes on if Await ends early
	alone.Event = new(*m.Event)
	alone.onSpare = make(chan event.Outcome, 1)
	select {
	case spares <- &alone:
		m.onSpare = alone.onSpare
		return true
	case <-s.ctx.Done():
		m.handBack("not sent: "+errorText(context.Cause(s.ctx)), 0)
	case <-ctx.Done():
		m.handBack("it needs a channel of its own, and none is free", spareRetryDelay)
	}
	return false
}

// runSpareChannel sends one of the messages at a time until the session is lost. It opens its channel when it needs one.
func (s *session) runSpareChannel(messages <-chan *message) {
	var ch *channel
	for {
		select {
		case <-s.ctx.Done():
			return
		case m := <-messages:
			var err error
			if ch == nil || ch.IsClosed() {
				ch, err = s.openChannel(1)
			}
			if err != nil {
				m.handBack("no channel to RabbitMQ: "+errorText(err), spareRetryDelay)
			} else {
				s.sendAlone(m, ch)
			}
			m.onSpare <- m.outcome
		}
	}
}

// sendAlone sends m on a spare channel, and sets its outcome.
func (s *session) sendAlone(m *message, ch *channel) {
	s.history.beginTurn(m.Type)
	wasInFlightAtClose := s.history.wasInFlightAtClose(m.ID)
	d := s.send(m, ch)
	if d == nil {
		return
	}
	switch cause, vhost := s.awaitConfirm(context.Background(), m, d), s.endpoint.uri.Vhost; {
	case cause == nil:
		s.history.recordConfirm(m.Event, m.dest.exchange)
	case errors.Is(cause, errConfirmTimeout) && time.Since(d.sentAt) >= s.opts.ConfirmTimeout/2: // newer ones may have been just on their way
		s.history.recordSilentType(m.Type)
	case isLoginRefused(cause, m.dest):
		s.abort(explainRefusedLogin(cause))
	case isExchangeDenied(cause) && m.dest.exchange == s.opts.Exchange: // the settings are the cause, and not the event
		s.abort(fmt.Errorf("%w: %w", errExchangeDenied, s.opts.explainExchangeError(cause, vhost)))
	case isExchangeDenied(cause):
		m.outcome = deniedOutcome(m, vhost, cause)
		s.history.recordDenial(m.dest.exchange, m.outcome)
	case isOnlyChannelClosed(cause), isCausedByEvent(cause) && wasInFlightAtClose:
		m.outcome = deniedOutcome(m, vhost, cause)
		s.history.recordRiskyType(m.Type)
	}
}
