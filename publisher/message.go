package publisher

import (
	"errors"
	"fmt"
	"strconv"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
)

const (
	appID = "outbox-relay"

	// maxShortString is the maximum size of an AMQP short string in bytes (AMQP 0-9-1, 4.2.5.3).
	maxShortString = 255
	// maxPayload is the maximum size of a payload in bytes. This is the highest value that RabbitMQ allows for its setting
	// max_message_size. If the setting is lower, RabbitMQ itself denies messages that are too large.
	maxPayload = 512 << 20
)

// destination is an exchange with a routing key.
type destination struct{ exchange, routingKey string }

func (d destination) String() string {
	if d.exchange == "" {
		return fmt.Sprintf("the default exchange with routing key %q", d.routingKey)
	}
	return fmt.Sprintf("exchange %q with routing key %q", d.exchange, d.routingKey)
}

// messageBuilder converts events to AMQP messages.
type messageBuilder struct {
	exchange   string         // the exchange for events that have none of their own
	routingKey routingKeyFunc // returns the routing key for events that have none of their own
	headers    amqp.Table     // the headers of the last message; the table is reused for each message
}

func newMessageBuilder(exchange string, key routingKeyFunc) *messageBuilder {
	return &messageBuilder{exchange: exchange, routingKey: key, headers: make(amqp.Table, 8)}
}

// build converts an event to a message, and returns it with its destination. An error means that the event can never be sent as it is. The
// parameter frameMax is the maximum size of a frame in bytes, or 0 for no limit.
//
// The message is valid until the next call of build, because all messages share one header table. So only one goroutine at a time may call
// build.
func (m *messageBuilder) build(e *event.Event, frameMax int) (destination, amqp.Publishing, error) {
	if e.Oversize > 0 {
		return destination{}, amqp.Publishing{}, fmt.Errorf("its payload, headers and properties have %d bytes, which is more than --max-event-bytes allows", e.Oversize)
	}
	if e.AmbiguousPayload {
		return destination{}, amqp.Publishing{}, errors.New("it must have exactly one of payload and payload_bytes")
	}
	properties, err := e.MessageProperties()
	if err != nil {
		return destination{}, amqp.Publishing{}, err
	}
	dest, err := m.resolveDestination(e)
	if err != nil {
		return destination{}, amqp.Publishing{}, err
	}
	clear(m.headers)
	if len(e.Headers) > 0 {
		if err := parseHeaders(m.headers, e.Headers); err != nil {
			return destination{}, amqp.Publishing{}, err
		}
	}
	m.headers["x-outbox"] = e.Outbox // replaces a header of the producer
	m.headers[headerPrefix+"aggregate-type"] = e.AggregateType
	m.headers[headerPrefix+"aggregate-id"] = e.AggregateID
	m.headers[headerPrefix+"sequence"] = strconv.FormatInt(e.Sequence, 10)
	m.headers[headerPrefix+"attempt"] = strconv.Itoa(e.Attempt)
	if e.OrderingKey != "" {
		m.headers[headerPrefix+"ordering-key"] = e.OrderingKey
	}
	if e.Redeliveries > 0 {
		m.headers[headerPrefix+"redelivery"] = strconv.Itoa(e.Redeliveries)
	}
	if e.Queue != nil {
		if err := m.addUsualDestination(e); err != nil {
			return destination{}, amqp.Publishing{}, err
		}
	}
	msg := amqp.Publishing{
		Headers:         m.headers,
		ContentType:     e.ContentType,
		DeliveryMode:    amqp.Persistent,
		MessageId:       e.ID.String(),
		Priority:        properties.Priority,
		Expiration:      properties.Expiration,
		ReplyTo:         properties.ReplyTo,
		CorrelationId:   properties.CorrelationID,
		ContentEncoding: properties.ContentEncoding,
		Type:            properties.Type,
		AppId:           properties.AppID,
		Timestamp:       properties.Timestamp,
		Body:            e.Payload,
	}
	return dest, msg, checkLimits(dest, &msg, frameMax)
}

// isMandatory reports whether RabbitMQ has to return the event's message if no queue gets it. By default it has to, also with
// --unroutable=accept, so that the relay can count such events.
func isMandatory(e *event.Event) bool { return e.NeedsQueue(true) }

// addUsualDestination is called if an event is redelivered to a single queue. The message then has an empty exchange, and the queue's name
// as the routing key. So addUsualDestination adds the usual exchange and routing key as headers, which the consumer reads. It also removes
// the headers CC and BCC, because they name other queues that would get the message, too.
func (m *messageBuilder) addUsualDestination(e *event.Event) error {
	usual, err := m.usualDestination(e)
	if err != nil {
		return err
	}
	m.headers[headerPrefix+"exchange"], m.headers[headerPrefix+"routing-key"] = usual.exchange, usual.routingKey
	delete(m.headers, "CC")
	delete(m.headers, "BCC")
	return nil
}

// resolveDestination returns the exchange and the routing key to publish an event with. It returns an error if the routing key template
// fails for this event. Any goroutine may call it.
func (m *messageBuilder) resolveDestination(e *event.Event) (destination, error) {
	if e.Queue != nil {
		return destination{exchange: "", routingKey: *e.Queue}, nil // the default exchange sends a message to the queue with this name
	}
	return m.usualDestination(e)
}

// usualDestination returns the event's own exchange and routing key, or the configured ones if it has none. It ignores that the event may
// be redelivered to a single queue.
func (m *messageBuilder) usualDestination(e *event.Event) (destination, error) {
	dest := destination{exchange: m.exchange}
	if e.Exchange != nil {
		dest.exchange = *e.Exchange
	}
	if e.RoutingKey != nil {
		dest.routingKey = *e.RoutingKey
		return dest, nil
	}
	var err error
	dest.routingKey, err = m.routingKey(e)
	return dest, err
}

// exchangeOf returns the exchange of resolveDestination, without the cost of the routing key template. Any goroutine may call it.
func (m *messageBuilder) exchangeOf(e *event.Event) string {
	switch {
	case e.Queue != nil:
		return ""
	case e.Exchange != nil:
		return *e.Exchange
	}
	return m.exchange
}

// checkLimits returns an error if a message exceeds a limit of AMQP. If the message were sent, the AMQP client or RabbitMQ would close the
// channel or the connection, which other events use as well.
func checkLimits(dest destination, msg *amqp.Publishing, frameMax int) error {
	for _, s := range [...]struct{ name, value string }{
		{"exchange", dest.exchange},
		{"routing key", dest.routingKey},
		{"event type (AMQP's type)", msg.Type},
		{"aggregate id (AMQP's correlation id)", msg.CorrelationId},
		{"content type", msg.ContentType},
	} {
		if err := checkShortString(s.name, s.value); err != nil {
			return fmt.Errorf("its %w", err)
		}
	}
	if len(msg.Body) > maxPayload {
		return fmt.Errorf("its payload has %d bytes; RabbitMQ accepts at most %d, whatever its max_message_size", len(msg.Body), maxPayload)
	}
	if size := headerFrameSize(msg); frameMax > 0 && size > frameMax {
		return fmt.Errorf("its headers and properties need a frame of %d bytes; RabbitMQ accepts at most %d (frame_max)", size, frameMax)
	}
	return nil
}

// headerFrameSize returns the size in bytes of the frame with a message's headers and properties (AMQP 0-9-1, 4.2.6.1).
func headerFrameSize(msg *amqp.Publishing) int {
	size := 8 + 14 + 1 + tableSize(msg.Headers) // the frame; class, weight, body size and flags; the delivery mode
	for _, text := range [...]string{
		msg.ContentType, msg.ContentEncoding, msg.CorrelationId, msg.ReplyTo, msg.Expiration, msg.MessageId, msg.Type, msg.AppId,
	} {
		if text != "" {
			size += 1 + len(text)
		}
	}
	if msg.Priority > 0 {
		size++
	}
	if !msg.Timestamp.IsZero() {
		size += 8
	}
	return size
}

// checkShortString returns an error if a value is too long for an AMQP short string. The parameter name describes the value in the error.
func checkShortString(name, value string) error {
	if len(value) > maxShortString {
		return fmt.Errorf("%s %.40q... has %d bytes; AMQP allows at most %d", name, value, len(value), maxShortString)
	}
	return nil
}
