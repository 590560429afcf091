package publisher

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
)

const (
	delayHeader         = "x-delay"
	delayedExchangeType = "x-delayed-message"
	maxDelay            = math.MaxUint32 // in milliseconds
	// delayedCheckTTL is how long the type of an exchange is cached.
	delayedCheckTTL = time.Minute
)

// delayedCheck says whether an exchange is of the type x-delayed-message. It is cached, because the check needs a separate connection.
type delayedCheck struct {
	isDelayed bool
	checkedAt time.Time
}

// acceptDelayedMessages changes the outcomes of delayed messages from Returned to Acked, because RabbitMQ returns these messages although
// it delivers them later. Delayed messages have a header x-delay, and go to an exchange of the type x-delayed-message, which a RabbitMQ
// plugin adds.
func (p *Publisher) acceptDelayedMessages(ctx context.Context, b *batch) {
	for i := range b.outcomes {
		e, o := &b.events[i], &b.outcomes[i]
		if o.Verdict == event.Returned && hasDelay(e) && p.isDelayedExchange(ctx, b.builder.destinationOf(e).exchange) {
			*o = event.Outcome{Verdict: event.Acked}
		}
	}
}

// hasDelay reports whether an event has a header x-delay with which the plugin delays messages: a number, or a string that contains one,
// from 1 to maxDelay. The plugin sends messages with a longer delay at once.
func hasDelay(e *event.Event) bool {
	headers := amqp.Table{}
	if !bytes.Contains(e.Headers, []byte(delayHeader)) || parseHeaders(headers, e.Headers) != nil {
		return false
	}
	delay, err := strconv.ParseFloat(fmt.Sprint(headers[delayHeader]), 64)
	return err == nil && delay >= 1 && delay < maxDelay+1
}

// isDelayedExchange reports whether an exchange is of the type x-delayed-message. If the check fails, it returns false.
func (p *Publisher) isDelayedExchange(ctx context.Context, exchange string) bool {
	if exchange == "" {
		return false // the default exchange always has the type direct
	}
	p.delayedChecksMu.Lock()
	defer p.delayedChecksMu.Unlock()
	if cached, ok := p.delayedChecks[exchange]; ok && time.Since(cached.checkedAt) < delayedCheckTTL {
		return cached.isDelayed
	}
	// Use a separate session, because RabbitMQ closes the connection if it does not know the type x-delayed-message.
	s, err := p.openSession(ctx, sessionOptions{maxInFlight: 1})
	if err != nil {
		return false
	}
	defer s.close()
	defer context.AfterFunc(ctx, s.socket.abort)()
	// This declaration can't create an exchange, because the argument x-delayed-type is missing. If the exchange exists, RabbitMQ compares
	// the types.
	const durable, autoDelete, internal, noWait = true, false, false, false
	err = s.ch.ExchangeDeclare(exchange, delayedExchangeType, durable, autoDelete, internal, noWait, nil)
	isDelayed := err == nil
	if e, ok := errors.AsType[*amqp.Error](err); ok {
		// RabbitMQ compares the type first. So if it reports a difference in another argument, the type is x-delayed-message. The error
		// AccessRefused means that RabbitMQ supports this type, but that the relay has no permission to declare the exchange. The exchange's own
		// type is then unknown, so assume that it is x-delayed-message.
		isDelayed = e.Code == amqp.AccessRefused ||
			e.Code == amqp.PreconditionFailed && strings.Contains(e.Reason, "inequivalent arg") && !strings.Contains(e.Reason, "arg 'type'")
	}
	p.delayedChecks[exchange] = delayedCheck{isDelayed, time.Now()}
	return isDelayed
}
