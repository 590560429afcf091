package outbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"
	"go.opentelemetry.io/otel/propagation"
)

// Event is an event about an aggregate, the entity that was changed. AggregateType, AggregateID, EventType, and either Payload or
// PayloadBytes are required. Strings may have at most 255 bytes, except for OrderingKey.
type Event struct {
	// ID becomes the message_id, by which consumers recognize the event. If it is zero, the event gets a new UUID of version 7. Such UUIDs
	// begin with the time, so new events are next to each other in the index of the primary key, which makes inserting them fast.
	ID uuid.UUID

	AggregateType string // the type of the aggregate, such as "payment"
	AggregateID   string // the id of the aggregate
	EventType     string // what happened, such as "payment.captured"; by default also the routing key

	// Payload becomes the body of the message, byte for byte. It must be JSON.
	Payload []byte
	// PayloadBytes replaces Payload for a body in any other format, such as Protobuf. For an empty body it must be empty, but not nil.
	PayloadBytes []byte

	// ContentType is the content type of the message. The default is application/json, or application/octet-stream for PayloadBytes.
	ContentType string

	// Headers become headers of the message. They are stored with encoding/json, so a []byte arrives as a string in base64, and a time.Time
	// as a string, too. The name x-outbox and names that begin with x-outbox- are reserved for the relay. If there is no header traceparent,
	// Enqueue adds traceparent and tracestate, with the trace context of its parameter ctx (https://www.w3.org/TR/trace-context/).
	Headers map[string]any

	// Properties become properties of the message.
	Properties Properties

	// RoutingKey is the routing key of the message. If it is empty, the relay uses its setting --routing-key.
	RoutingKey string
	// Exchange is the exchange that gets the message. If it is nil, the relay uses its setting --exchange. If it points to "", the message
	// goes to AMQP's default exchange, where RoutingKey is the name of a queue.
	Exchange *string
	// Mandatory says whether the event needs a queue. If it points to false, as new(bool) does, the event counts as published even if no
	// queue is bound for it. If it is nil, the relay's setting --unroutable decides, and by default the event is retried.
	Mandatory *bool

	// OrderingKey makes the relay publish events with the same key one after another, in the order in which they were inserted. Events with
	// other keys, or without a key, do not wait. The key has at most 511 characters.
	//
	// Concurrent transactions can insert events in the wrong order. To prevent this, lock the row that the key stands for before you insert
	// the event. For example, if the key is the id of a customer, first lock or change the customer's row. Consumers have to keep the
	// order, too; see docs/consumers.md.
	OrderingKey string
	// Ordered sets the ordering key to AggregateType and AggregateID, so that the events of each aggregate are published in order.
	Ordered bool

	// Bulk makes the event give way to others, so that a backfill does not delay live events. Later events with the same ordering key still
	// wait for it.
	Bulk bool

	// By default the relay publishes the event right after the commit. To publish it later, set one of these fields. The times are those of
	// the database's clock.
	Delay       time.Duration // time from the beginning of the transaction until the event is published
	AvailableAt time.Time     // the event is not published before this time
}

// allInsertArgs returns the parameters of the insert statement, one slice for each event.
// Events without a trace context get that of ctx.
func allInsertArgs(ctx context.Context, events []Event) ([][]any, error) {
	trace := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, trace)
	rows := make([][]any, len(events))
	for i := range events {
		var err error
		if rows[i], err = events[i].insertArgs(trace); err != nil {
			return nil, fmt.Errorf("event %d of %d, %.100q: %w", i+1, len(events), events[i].EventType, err)
		}
	}
	return rows, nil
}

// insertArgs returns the event's parameters for the insert statement. If the event's headers contain no trace
// context, insertArgs adds the given one.
func (e *Event) insertArgs(trace propagation.MapCarrier) ([]any, error) {
	if err := e.validate(); err != nil {
		return nil, err
	}
	headers, err := e.encodeHeaders(trace)
	if err != nil {
		return nil, err
	}
	properties, err := e.Properties.encode()
	if err != nil {
		return nil, err
	}
	id := e.ID
	if id == uuid.Nil {
		if id, err = uuid.NewV7(); err != nil {
			return nil, fmt.Errorf("making an ID: %w", err)
		}
	}
	var availableAt *time.Time
	if !e.AvailableAt.IsZero() {
		availableAt = &e.AvailableAt
	}
	var payload, payloadBytes any // nil becomes NULL with every driver
	if e.PayloadBytes != nil {
		payloadBytes = e.PayloadBytes
	} else {
		payload = json.RawMessage(e.Payload) // with the simple protocol pgx would send []byte as bytea, and not as JSON
	}
	return []any{
		id, e.AggregateType, e.AggregateID, e.EventType, payload, nullIfEmpty(e.ContentType), headers, nullIfEmpty(e.RoutingKey),
		e.Exchange, nullIfEmpty(e.orderingKey()), e.Bulk, payloadBytes, properties, e.Mandatory, availableAt, e.Delay.Seconds(),
	}, nil
}

// orderingKey returns the value of the ordering_key column, or "" if the event has no ordering key.
func (e *Event) orderingKey() string {
	if e.Ordered {
		return e.AggregateType + "/" + e.AggregateID
	}
	return e.OrderingKey
}

func nullIfEmpty(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// encodeHeaders returns the event's headers as a JSON object, or nil if there are none. If they contain no trace context, encodeHeaders
// adds the given one.
func (e *Event) encodeHeaders(trace propagation.MapCarrier) (*string, error) {
	for name, value := range e.Headers {
		switch {
		case strings.HasPrefix(name, "x-outbox-"):
			return nil, fmt.Errorf("Headers must not contain %q: names that begin with x-outbox- are reserved for the relay", name)
		case len(name) > 255:
			return nil, fmt.Errorf("a name in Headers has %d bytes, but AMQP allows at most 255: %.40q", len(name), name)
		case name == "CC" || name == "BCC":
			if text, err := json.Marshal(value); err == nil && text[0] != '[' {
				return nil, fmt.Errorf("the header %s must be a list of routing keys, and is %.40s", name, text)
			}
		}
	}
	headers := e.Headers
	if _, hasTrace := headers["traceparent"]; !hasTrace && len(trace) > 0 {
		headers = maps.Clone(headers)
		if headers == nil {
			headers = map[string]any{}
		}
		for name, value := range trace {
			headers[name] = value
		}
	}
	if len(headers) == 0 {
		return nil, nil
	}
	text, err := json.Marshal(headers)
	if err != nil {
		return nil, fmt.Errorf("Headers can't be encoded as JSON: %w", err)
	}
	object := string(text)
	if strings.Contains(strings.ReplaceAll(object, `\\`, ""), `\u0000`) { // an escaped backslash begins no escape sequence
		return nil, errors.New("Headers must not contain zero bytes, because PostgreSQL's operators for JSON refuse them")
	}
	return &object, nil
}

// validate returns an error if PostgreSQL or RabbitMQ would refuse the event.
func (e *Event) validate() error {
	exchange := ""
	if e.Exchange != nil {
		exchange = *e.Exchange
	}
	for _, f := range []struct{ name, value string }{
		{"AggregateType", e.AggregateType},
		{"AggregateID", e.AggregateID},
		{"EventType", e.EventType},
		{"ContentType", e.ContentType},
		{"RoutingKey", e.RoutingKey},
		{"Exchange", exchange},
		{"OrderingKey", e.OrderingKey},
		{"Properties.ReplyTo", e.Properties.ReplyTo},
		{"Properties.CorrelationID", e.Properties.CorrelationID},
		{"Properties.ContentEncoding", e.Properties.ContentEncoding},
		{"Properties.Type", e.Properties.Type},
		{"Properties.AppID", e.Properties.AppID},
	} {
		required := slices.Contains([]string{"AggregateType", "AggregateID", "EventType"}, f.name)
		switch {
		case required && f.value == "":
			return fmt.Errorf("%s must not be empty", f.name)
		case len(f.value) > 255 && f.name != "OrderingKey":
			return fmt.Errorf("%s must have at most 255 bytes, because AMQP carries no more, and has %d", f.name, len(f.value))
		case !utf8.ValidString(f.value) || strings.ContainsRune(f.value, 0):
			return fmt.Errorf("%s must be UTF-8 without zero bytes, and is %.100q", f.name, f.value)
		}
	}
	switch {
	case utf8.RuneCountInString(e.OrderingKey) > 511:
		return fmt.Errorf("OrderingKey must have at most 511 characters, and has %d", utf8.RuneCountInString(e.OrderingKey))
	case e.Ordered && e.OrderingKey != "":
		return errors.New("Ordered and OrderingKey must not both be set")
	case e.Payload == nil && e.PayloadBytes == nil:
		return errors.New("Payload must not be nil, unless PayloadBytes is set")
	case e.Payload != nil && e.PayloadBytes != nil:
		return errors.New("Payload and PayloadBytes must not both be set")
	case e.Payload != nil && !json.Valid(e.Payload):
		return errors.New("Payload is not JSON; use PayloadBytes for other formats")
	case !utf8.Valid(e.Payload): // json.Valid does not check this
		return errors.New("Payload must be UTF-8; use PayloadBytes for other encodings")
	case e.Delay < 0:
		return fmt.Errorf("Delay must not be negative, and is %s", e.Delay)
	case e.Delay > 0 && !e.AvailableAt.IsZero():
		return errors.New("Delay and AvailableAt must not both be set")
	}
	return nil
}
