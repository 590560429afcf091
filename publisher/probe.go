package publisher

import (
	"cmp"
	"context"
	"errors"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
)

// minProbeTimeout is how long a batch at least waits for a probe to an exchange with a silent queue. It is short, because the other
// events of the batch are not marked meanwhile.
const minProbeTimeout = 250 * time.Millisecond

// probe is a claimed event that is sent alone on a channel. If RabbitMQ closes that channel or gives no confirm, the cause is clear, and no
// other event is affected.
type probe struct {
	event           event.Event
	dest            destination
	scope           scope // the circuit that the probe decides
	group           probeGroup
	pattern         string        // of the routing key, if that has a circuit of its own
	timeout         time.Duration // how long the batch waits; 0 means the confirm timeout
	needsConnection bool          // whether the event is sent on a connection of its own
	overdueList     string        // id of the event's waitList if the confirm is overdue
}

// runProbe sends a probe, and sends its outcome to result. If the confirm is overdue, the outcome is Unknown, but runProbe waits on until
// the session ends. So the breaker learns at once when the queue answers again.
func (p *Publisher) runProbe(ctx context.Context, s *session, pr *probe, result chan<- event.Outcome) {
	isAlone := false
	if pr.needsConnection {
		if own, err := p.openSession(ctx, nil); err == nil {
			defer own.close()
			defer context.AfterFunc(ctx, func() { own.abort(errStopping) })()
			s, isAlone = own, true
		}
	}
	o, cause := p.sendProbe(ctx, s, pr, func() (waitOn bool) {
		if pr.overdueList == "" {
			result <- p.breaker.recordOverdue(pr)
		} else {
			p.requestNewSession(s) // frees the channel, which RabbitMQ does not close while it waits for the queue
		}
		return !isAlone
	})
	if o.Verdict == event.Unknown && isCausedByEvent(cause) && (pr.needsConnection || isOnlyChannelClosed(cause)) {
		o = deniedOutcome(&pr.event, pr.dest, s.endpoint.uri.Vhost, cause)
		if !isAlone && !isOnlyChannelClosed(cause) { // another event may be the cause, so this one only loses an attempt
			o.Verdict = event.ClosedChannel
		}
		if isExchangeDenied(cause) && pr.dest.exchange == p.opts.Exchange { // the settings are the cause, and not the event
			o.Verdict = event.Unknown
			p.stopForDeniedExchange(p.opts.explainExchangeError(cause, s.endpoint.uri.Vhost))
		}
	}
	p.breaker.recordProbe(pr, o, cause)
	if pr.overdueList == "" {
		result <- o
	}
}

// sendProbe sends a probe and waits for its confirm. It calls onTimeout after each timeout. cause is nil if RabbitMQ has answered.
func (p *Publisher) sendProbe(ctx context.Context, s *session, pr *probe, onTimeout func() (waitOn bool)) (_ event.Outcome, cause error) {
	ch, err := s.takeProbeChannel()
	var confirm *amqp.DeferredConfirmation
	if err = errors.Join(err, ctx.Err()); err == nil {
		_, msg, _ := newMessageBuilder(p.opts.Exchange, p.routingKey).build(&pr.event, 0) // the batch has checked the event
		confirm, err = ch.PublishWithDeferredConfirm(pr.dest.exchange, pr.dest.routingKey, isMandatory(&pr.event), immediate, msg)
	}
	if err != nil {
		return event.Outcome{Reason: "no channel to RabbitMQ: " + err.Error(), RetryAfter: tickInterval}, amqp.ErrClosed
	}
	for timeout := cmp.Or(pr.timeout, p.opts.ConfirmTimeout); ; timeout = p.opts.ConfirmTimeout {
		cause = s.awaitConfirm(context.WithoutCancel(ctx), confirm, s.unblockedTime()+min(timeout, p.opts.ConfirmTimeout))
		if cause == nil || s.isLost() || !onTimeout() {
			break
		}
		pr.event.Payload, pr.event.Headers, pr.event.Properties = nil, nil, nil // they no longer count as in flight
	}
	switch {
	case isOnlyChannelClosed(cause): // the main channel, so this event is not the cause
		return unknownOutcome(cause), amqp.ErrClosed
	case cause == nil && !confirm.Acked() && ch.IsClosed():
		cause = closeCause(<-ch.closed)
	}
	if cause != nil {
		return unknownOutcome(cause), cause
	}
	isReturned := len(ch.returns) > 0
	if isReturned {
		<-ch.returns
	}
	s.probeChannels <- ch
	return confirmedOutcome(pr.dest, confirm.Acked(), isReturned), nil
}
