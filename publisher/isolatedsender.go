package publisher

import (
	"context"
	"errors"
	"fmt"
	"sync"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
)

// maxIsolatedSessions is the maximum number of additional connections that are opened at the same time to find unresponsive destinations.
const maxIsolatedSessions = 20

// findFaultyEvent finds the event because of which RabbitMQ closed the session. RabbitMQ does not say which event it is. So findFaultyEvent
// sends the unconfirmed events again, one after another, on a separate session, and sets their outcomes. Some messages may arrive twice.
func (p *Publisher) findFaultyEvent(ctx context.Context, b *batch, unconfirmed []int) {
	p.findFaultyEventMu.Lock()
	defer p.findFaultyEventMu.Unlock()
	sender := newIsolatedSender(p)
	defer sender.close()
	for _, i := range unconfirmed {
		b.outcomes[i] = sender.send(ctx, &b.events[i])
	}
}

// findUnresponsiveDestinations finds the destinations that caused a confirm timeout, and opens their circuit breakers. The destination of
// the first unconfirmed event is one of them, because this event has waited for the whole timeout. The destinations of the other events may
// lead to the same stuck queue, or may only have had to wait behind it. So findUnresponsiveDestinations sends one event of each again, on
// separate sessions, and all at the same time, so that there is only one more timeout.
func (p *Publisher) findUnresponsiveDestinations(ctx context.Context, b *batch, unconfirmed []int) {
	cause := b.abandonSession(unconfirmed[0], p.opts.ConfirmTimeout)
	seen := map[destination]bool{b.builder.destinationOf(&b.events[unconfirmed[0]]): true}
	var senders sync.WaitGroup
	for _, i := range unconfirmed {
		b.outcomes[i] = unknownOutcome(cause)
		dest := b.builder.destinationOf(&b.events[i])
		if seen[dest] || len(seen) > maxIsolatedSessions {
			continue
		}
		seen[dest] = true
		senders.Go(func() {
			sender := newIsolatedSender(p)
			defer sender.close()
			b.outcomes[i] = sender.send(ctx, &b.events[i])
		})
	}
	senders.Wait()
}

// isolatedSender sends one event at a time on a separate session, and waits for the confirm before it sends the next event. So if RabbitMQ
// closes that session or gives no confirm, it is clear which event is the cause, and other events are not affected.
type isolatedSender struct {
	publisher       *Publisher
	builder         *messageBuilder
	session         *session                 // the separate session; nil until the first event is sent, and after RabbitMQ has closed it
	deniedExchanges map[string]event.Outcome // the exchanges that RabbitMQ denies, by name, with the outcome of their events
	fatalErr        error                    // why no more events can be sent; nil if events can be sent
}

func newIsolatedSender(p *Publisher) *isolatedSender {
	return &isolatedSender{
		publisher: p, builder: newMessageBuilder(p.opts.Exchange, p.routingKey), deniedExchanges: map[string]event.Outcome{},
	}
}

func (s *isolatedSender) close() {
	if s.session != nil {
		s.session.close()
	}
}

// send sends an event again, waits for its confirm, and returns its outcome.
func (s *isolatedSender) send(ctx context.Context, e *event.Event) event.Outcome {
	if outcome, ok := s.deniedExchanges[s.builder.destinationOf(e).exchange]; ok {
		return outcome
	}
	if ctx.Err() != nil {
		s.fatalErr = errStopping
	}
	if s.session == nil && s.fatalErr == nil {
		s.session, s.fatalErr = s.publisher.openSession(ctx, sessionOptions{maxInFlight: 1})
		if isConnectionLimit(s.fatalErr) {
			s.publisher.logConnectionLimit(s.fatalErr)
		}
	}
	if s.fatalErr != nil {
		return unknownOutcome(s.fatalErr)
	}
	timeout := s.publisher.opts.ConfirmTimeout
	b := newBatch(s.session, s.builder, s.publisher.breakers, []event.Event{*e})
	b.ignoreBreakers = true
	b.send(ctx, 1)
	s.session.inFlight.Add(b.sentCount)
	unconfirmed, cause := b.collectConfirms(ctx, timeout)
	switch {
	case b.outcomes[0].Verdict == event.Unsent && len(unconfirmed) == 0:
		s.fatalErr = errors.New(b.outcomes[0].Reason)
	case len(unconfirmed) == 0:
		return b.outcomes[0]
	case isCausedByEvent(cause):
		outcome := s.deniedOutcome(e, cause)
		s.session.close()
		s.session = nil
		return outcome
	case errors.Is(cause, errConfirmTimeout):
		s.fatalErr = b.abandonSession(0, timeout)
	default:
		s.fatalErr = cause
	}
	return unknownOutcome(s.fatalErr)
}

// deniedOutcome returns the outcome of an event because of which RabbitMQ closed the session. cause is RabbitMQ's error. If RabbitMQ
// denies the whole exchange, deniedOutcome saves the outcome for later events of this exchange. If this is the configured exchange, the
// settings are the cause and not the event, so the outcome is Unknown.
func (s *isolatedSender) deniedOutcome(e *event.Event, cause error) event.Outcome {
	amqpErr, _ := errors.AsType[*amqp.Error](cause)
	dest, vhost := s.builder.destinationOf(e), s.session.endpoint.uri.Vhost
	verdict, why := event.ClosedChannel, "RabbitMQ does not allow it for "
	exchangeDenied := false
	switch amqpErr.Code {
	case amqp.NotFound:
		exchangeDenied, why = true, "there is no such exchange: "
	case amqp.AccessRefused:
		exchangeDenied, why = !isTopicDenied(amqpErr), "no permission to publish to "
	case amqp.PreconditionFailed, amqp.FrameError, amqp.SyntaxError, amqp.UnexpectedFrame:
		verdict, why = event.Unsendable, "RabbitMQ can't accept it for "
		if isTooLarge(amqpErr) {
			why = fmt.Sprintf("its payload has %d bytes, which is more than RabbitMQ's setting max_message_size allows; for ", len(e.Payload))
		}
	}
	outcome := event.Outcome{
		Verdict: verdict,
		Code:    amqpErr.Code,
		Reason:  fmt.Sprintf("%s%s in vhost %q (%s)", why, dest, vhost, errorText(cause)),
	}
	if exchangeDenied && dest.exchange == s.publisher.opts.Exchange {
		outcome.Verdict = event.Unknown
		if amqpErr.Code == amqp.AccessRefused {
			s.publisher.stopForDeniedExchange(s.publisher.opts.explainExchangeError(cause, vhost))
		}
	}
	if exchangeDenied {
		s.deniedExchanges[dest.exchange] = outcome
	}
	return outcome
}

// logConnectionLimit logs that RabbitMQ denies a second connection because of a connection limit. It logs this at most once a minute.
func (p *Publisher) logConnectionLimit(err error) {
	if p.connectionLimitLog.Allow() {
		p.opts.Logger.Warn("RabbitMQ denies a second connection: raise the connection limit of the user or vhost", "error", err)
	}
}
