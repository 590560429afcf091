package publisher

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"

	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	// maxShortString is the maximum size of an AMQP short string in bytes (AMQP 0-9-1, 4.2.5.3).
	maxShortString = 255
	// ccCopies is how often the header CC counts for the size of a message. RabbitMQ copies it for each queue that dead-letters the message.
	ccCopies = 4
)

// content returns the properties and the body to publish. An error means that the event can never be sent as it is. frameMax is the
// maximum size of a frame in bytes.
func (m *message) content(frameMax int) (content amqp.Publishing, err error) {
	switch size := len(m.Headers) + len(m.Properties); {
	case m.Oversize > 0:
		return content, fmt.Errorf("its payload, headers and properties have %d bytes, which is more than --max-event-bytes allows", m.Oversize)
	case m.AmbiguousPayload:
		return content, errors.New("it must have exactly one of payload and payload_bytes")
	case size > frameMax: // they are not parsed, because that needs many times as much memory
		return content, headersTooLarge(size, frameMax)
	}
	properties, err := m.MessageProperties()
	if err != nil {
		return content, err
	}
	headers, err := m.headers()
	if err != nil {
		return content, err
	}
	// Headers and properties have to fit one frame, also after RabbitMQ and consumers have added their headers. Half of it is left for those.
	if size := fieldSize(headers) + (ccCopies-1)*fieldSize(headers["CC"]) + len(m.Properties); size > frameMax/2 {
		return content, headersTooLarge(size, frameMax)
	}
	content = amqp.Publishing{
		Headers:         headers,
		ContentType:     m.ContentType,
		DeliveryMode:    amqp.Persistent,
		MessageId:       m.ID.String(),
		Priority:        properties.Priority,
		Expiration:      properties.Expiration,
		ReplyTo:         properties.ReplyTo,
		CorrelationId:   properties.CorrelationID,
		ContentEncoding: properties.ContentEncoding,
		Type:            properties.Type,
		AppId:           properties.AppID,
		Timestamp:       properties.Timestamp,
		Body:            m.Payload,
	}
	return content, cmp.Or(
		checkShortString("its exchange", m.dest.exchange),
		checkShortString("its routing key", m.dest.routingKey),
		checkShortString("its event type (AMQP's type)", content.Type),
		checkShortString("its aggregate id (AMQP's correlation id)", content.CorrelationId),
		checkShortString("its content type", content.ContentType),
	)
}

// headers returns the event's own headers together with the relay's.
func (m *message) headers() (amqp.Table, error) {
	headers, err := parseHeaders(m.Headers)
	if err != nil {
		return nil, err
	}
	headers[outboxHeader] = m.Outbox
	headers[headerPrefix+"source"] = m.Source
	headers[headerPrefix+"aggregate-type"] = m.AggregateType
	headers[headerPrefix+"aggregate-id"] = m.AggregateID
	headers[headerPrefix+"sequence"] = strconv.FormatInt(m.Sequence, 10)
	headers[headerPrefix+"attempt"] = strconv.Itoa(m.Attempt)
	if m.OrderingKey != "" {
		headers[headerPrefix+"ordering-key"] = m.OrderingKey
	}
	if m.Redeliveries > 0 {
		headers[headerPrefix+"redelivery"] = strconv.Itoa(m.Redeliveries)
	}
	if m.Queue != nil { // the consumer may need the usual destination, and the queues that CC and BCC name must not get the message
		headers[headerPrefix+"exchange"], headers[headerPrefix+"routing-key"] = m.usual.exchange, m.usual.routingKey
		delete(headers, "CC")
		delete(headers, "BCC")
	}
	return headers, nil
}

func headersTooLarge(size, frameMax int) error {
	return fmt.Errorf("its headers and properties need %d bytes; they may have %d, which is half of a frame (frame_max)", size, frameMax/2)
}

// checkShortString returns an error if a value is too long for an AMQP short string. The parameter name describes the value in the error.
func checkShortString(name, value string) error {
	if len(value) > maxShortString {
		return fmt.Errorf("%s %.40q... has %d bytes; AMQP allows at most %d", name, value, len(value), maxShortString)
	}
	return nil
}
