package inbox

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"
	"go.opentelemetry.io/otel/propagation"
)

// Message is a RabbitMQ message with an event. Type is the event's type, and Body its payload. The consumer acknowledges the message after
// the commit. Handlers must not do this, so the methods Ack, Nack and Reject only return an error.
//
// An operator can redeliver an event to a single queue. RabbitMQ delivers such a message with an empty exchange, and with the queue's name
// as the routing key. Even then the fields Exchange and RoutingKey contain the event's usual exchange and routing key.
type Message struct {
	amqp.Delivery                // a copy without the Acknowledger, so that handlers can't acknowledge the message
	original      *amqp.Delivery // as received from RabbitMQ, so that the consumer can acknowledge the message
	key           orderingKey

	EventID       uuid.UUID // the event's id; it is the same in each delivery of the event
	Outbox        string    // name of the event's outbox; empty if the message has no header x-outbox
	Source        string    // differs for any two outboxes, even with the same name; empty if the message has no header x-outbox-source
	AggregateType string
	AggregateID   string
	Sequence      int64  // the event's number in the outbox, from 1; 0 if the message has no header x-outbox-sequence
	OrderingKey   string // events with the same source and key are handled one after another; empty if the event has no key
}

// ErrPoison means that an event can never be handled. If Handle returns an error that wraps ErrPoison, the consumer sends the event to the
// dead-letter exchange without another attempt.
var ErrPoison = errors.New("poison")

// ErrUnavailable means that another service that Handle needs is down, so the event is not the cause of the failure. If Handle returns an
// error that wraps ErrUnavailable, the consumer retries until Handle succeeds, and counts no failed attempt. Later events with its ordering
// key wait, too, and `outbox-relay status` reports it. An event is retried every 10 to 20 seconds: more often at first, and less often if
// hundreds are waiting.
var ErrUnavailable = errors.New("unavailable")

// Outcome is the result of an attempt to handle a message.
type Outcome uint8

// The outcomes. Failed is not final, because the consumer then tries again or gives up, and reports another outcome.
const (
	Handled      Outcome = iota // the effect and the inbox row were committed
	Duplicate                   // the event had already been handled
	Outdated                    // a later event of the aggregate had already been handled (Options.LatestOnly)
	Failed                      // the attempt was rolled back and counted
	DeadLettered                // the event was given up, and the dead-letter exchange has confirmed it
)

// String returns the name in lower case with underscores, for use as the label of a metric.
func (o Outcome) String() string {
	return [...]string{"handled", "duplicate", "outdated", "failed", "dead_lettered"}[o]
}

// parseMessage converts a delivery to a Message. If a field of the event is missing or wrong, it returns an error as well as the message.
// The error wraps ErrPoison, because the field would be the same in a retry.
func (o *Options) parseMessage(d *amqp.Delivery) (m *Message, err error) {
	m = &Message{Delivery: *d, original: d, key: orderingKeyOf(d)}
	m.Acknowledger = nil
	m.Outbox, _ = d.Headers["x-outbox"].(string)
	m.AggregateType, _ = d.Headers["x-outbox-aggregate-type"].(string)
	m.AggregateID, _ = d.Headers["x-outbox-aggregate-id"].(string)
	m.Source, m.OrderingKey = m.key.source, m.key.key
	if exchange, ok := d.Headers["x-outbox-exchange"].(string); ok {
		// The event was redelivered to this queue only, through the default exchange. These headers contain what it was first published with.
		m.Exchange = exchange
		m.RoutingKey, _ = d.Headers["x-outbox-routing-key"].(string)
	}
	m.Sequence = intHeader(d, "x-outbox-sequence")
	if m.EventID, err = uuid.Parse(d.MessageId); err != nil {
		return m, fmt.Errorf("%w: its message_id %.50q is not a UUID", ErrPoison, d.MessageId)
	}
	if o.LatestOnly && m.Sequence == 0 {
		return m, fmt.Errorf("%w: it has no header x-outbox-sequence, which LatestOnly needs", ErrPoison)
	}
	return m, nil
}

// intHeader returns the number in a header, which may be a string or an integer of any size. It returns 0 if there is no such number.
func intHeader(d *amqp.Delivery, name string) int64 {
	if value, ok := d.Headers[name]; ok {
		if n, err := strconv.ParseInt(fmt.Sprint(value), 10, 64); err == nil {
			return n
		}
	}
	return 0
}

// withTrace returns a copy of ctx with the trace context from the message's headers.
func (m *Message) withTrace(ctx context.Context) context.Context {
	carrier := propagation.MapCarrier{}
	for _, name := range (propagation.TraceContext{}).Fields() {
		if value, ok := m.Headers[name].(string); ok {
			carrier[name] = value
		}
	}
	return propagation.TraceContext{}.Extract(ctx, carrier)
}
