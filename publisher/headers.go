package publisher

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"
)

// The headers that the relay adds are outboxHeader and those that begin with headerPrefix. They are all strings, because some consumers,
// such as Watermill, refuse other types.
const (
	outboxHeader = "x-outbox"
	headerPrefix = outboxHeader + "-"
)

// The AMQP client for Go closes its connection if it receives more than 32 levels of arrays and objects, or one with more than 8,192 values.
const (
	maxHeaderDepth  = 16
	maxHeaderValues = 4096
)

var errComplexHeaders = fmt.Errorf("its headers have more than %d levels, or more than %d values in one array or object", maxHeaderDepth, maxHeaderValues)

// isRelayHeader reports whether a consumer could take a header with this name for one that the relay adds. Such headers of an event are not
// sent, because consumers trust the relay's. Names in AMQP are exact, but many frameworks and bridges to HTTP ignore their case, spaces
// around them, or the difference between - and _.
func isRelayHeader(name string) bool {
	name = strings.ReplaceAll(strings.ToLower(strings.TrimSpace(name)), "_", "-")
	return name == outboxHeader || strings.HasPrefix(name, headerPrefix)
}

// isBrokerHeader reports whether RabbitMQ or one of its plugins records the history of a message in this header. Events have such headers
// if a service copies them from a message that it has received. They are not sent, because RabbitMQ trusts their contents. For example, a
// queue of RabbitMQ 3.10 crashes when it dead-letters a message with a malformed x-death.
func isBrokerHeader(name string) bool {
	switch name {
	case "x-death", "x-delivery-count", "x-acquired-count", "x-stream-offset", "x-received-from", "x-shovelled", "x-invalid-headers":
		return true
	}
	return strings.HasPrefix(name, "x-first-death-") || strings.HasPrefix(name, "x-last-death-")
}

// parseHeaders converts an event's headers, which are a JSON object, to a table. It leaves out those that a producer may not set.
func parseHeaders(object []byte) (amqp.Table, error) {
	if len(object) == 0 {
		return amqp.Table{}, nil
	}
	d := json.NewDecoder(bytes.NewReader(object))
	d.UseNumber()
	var members map[string]any
	if err := d.Decode(&members); err != nil {
		return nil, fmt.Errorf("its headers are not a JSON object: %w", err)
	}
	if members == nil { // JSON's null
		return amqp.Table{}, nil
	}
	for name, v := range members {
		if isRelayHeader(name) || isBrokerHeader(name) {
			delete(members, name)
		} else if _, isArray := v.([]any); !isArray && (name == "CC" || name == "BCC") { // https://www.rabbitmq.com/docs/sender-selected
			return nil, fmt.Errorf("its header %q: RabbitMQ accepts only an array of routing keys here", name)
		}
	}
	_, err := toField(members, 0)
	return members, err
}

// toField converts a decoded JSON value to a type that the AMQP client can encode. It changes arrays and objects in place. depth is the
// number of these around the value.
func toField(v any, depth int) (_ any, err error) {
	values := 0
	switch container := v.(type) {
	case json.Number:
		v = toHeaderNumber(container.String())
	case []any:
		for i := 0; i < len(container) && err == nil; i++ {
			container[i], err = toField(container[i], depth+1)
		}
		values = len(container)
	case map[string]any:
		for name := range container {
			container[name], err = toField(container[name], depth+1)
			if err = cmp.Or(err, checkShortString("its header's name", name)); err != nil {
				break
			}
		}
		v, values = amqp.Table(container), len(container)
	}
	if depth > maxHeaderDepth || values > maxHeaderValues {
		return nil, errComplexHeaders
	}
	return v, err
}

// toHeaderNumber converts a JSON number to an int64 or a float64. If neither type can hold all its digits, it returns the text.
func toHeaderNumber(text string) any {
	if i, err := strconv.ParseInt(text, 10, 64); err == nil {
		return i
	}
	f, err := strconv.ParseFloat(text, 64)
	if err != nil || significantDigits(strconv.FormatFloat(f, 'e', -1, 64)) != significantDigits(text) {
		return text
	}
	return f
}

// significantDigits returns the digits of a number without its exponent, and without zeros at either end.
func significantDigits(number string) string {
	mantissa, _, _ := strings.Cut(strings.ToLower(number), "e")
	return strings.Trim(strings.Replace(mantissa, ".", "", 1), "-0")
}

// fieldSize returns the size in bytes that a result of toField has in a message (AMQP 0-9-1, 4.2.5.5, with RabbitMQ's field types).
func fieldSize(v any) int {
	size := 5 // the type and the length
	switch v := v.(type) {
	case nil:
		return 1
	case bool:
		return 2
	case int64, float64:
		return 9
	case string:
		size += len(v)
	case []any:
		for _, element := range v {
			size += fieldSize(element)
		}
	case amqp.Table:
		for name, member := range v {
			size += 1 + len(name) + fieldSize(member)
		}
	}
	return size
}

// hasDelay reports whether there is a header x-delay with which the plugin for delayed messages keeps a message: a number of milliseconds,
// or a string that contains one. The plugin sends messages with a delay of more than 32 bits at once.
func hasDelay(headers amqp.Table) bool {
	delay, err := strconv.ParseFloat(fmt.Sprint(headers["x-delay"]), 64)
	return err == nil && delay >= 1 && delay < 1<<32
}
