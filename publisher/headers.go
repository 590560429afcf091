package publisher

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"
)

// headerPrefix is the prefix of the headers that the relay adds. If an event's own headers have this prefix, they are not sent.
// The relay's headers are all strings, because some consumers, such as Watermill, refuse other types.
const headerPrefix = "x-outbox-"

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

// parseHeaders parses an event's headers, which are a JSON object, and adds them to table. JSON objects in it become AMQP tables, and JSON
// arrays become AMQP arrays. A number becomes an int64 or a float64, or a string if neither type can hold all its digits.
func parseHeaders(table amqp.Table, object []byte) error {
	d := json.NewDecoder(bytes.NewReader(object))
	d.UseNumber()
	var members map[string]any // stays nil if the headers are null
	if err := d.Decode(&members); err != nil {
		return fmt.Errorf("its headers are not a JSON object: %w", err)
	}
	for name, v := range members {
		if strings.HasPrefix(name, headerPrefix) || isBrokerHeader(name) {
			continue
		}
		field, err := toHeaderField(v)
		if err == nil {
			err = checkHeader(name, field)
		}
		if err != nil {
			return fmt.Errorf("its header %.40q: %w", name, err)
		}
		table[name] = field
	}
	return nil
}

// checkHeader returns an error if RabbitMQ would close the channel or the connection because of a header. This happens if the name of the
// header is too long, or if the header CC or BCC is not an array (https://www.rabbitmq.com/docs/sender-selected).
func checkHeader(name string, field any) error {
	if _, isArray := field.([]any); !isArray && (name == "CC" || name == "BCC") {
		return errors.New("RabbitMQ accepts only an array of routing keys here")
	}
	return checkShortString("name", name)
}

// toHeaderField converts a decoded JSON value to a type that the AMQP client can encode.
func toHeaderField(v any) (any, error) {
	switch v := v.(type) {
	case json.Number:
		return toHeaderNumber(v.String()), nil
	case []any:
		for i := range v {
			field, err := toHeaderField(v[i])
			if err != nil {
				return nil, err
			}
			v[i] = field
		}
		return v, nil
	case map[string]any:
		for name := range v {
			if err := checkShortString("name", name); err != nil {
				return nil, err
			}
			field, err := toHeaderField(v[name])
			if err != nil {
				return nil, err
			}
			v[name] = field
		}
		return amqp.Table(v), nil
	default: // string, bool or nil
		return v, nil
	}
}

// toHeaderNumber converts a JSON number to an int64 or a float64. If neither type can hold all its digits, toHeaderNumber returns the text
// unchanged.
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

// significantDigits returns the digits of a number without the sign, the decimal point, the exponent, and zeros at either end. For example,
// it returns "15" for 0.0150 and for -1.5e3. If a number and the nearest float64 have the same significant digits, they are equal, because
// two numbers that are so close do not differ in the sign or the exponent.
func significantDigits(number string) string {
	mantissa, _, _ := strings.Cut(strings.ToLower(number), "e")
	mantissa = strings.ReplaceAll(strings.TrimPrefix(mantissa, "-"), ".", "")
	return strings.Trim(mantissa, "0")
}

// tableSize returns the size in bytes that a table has in a message (AMQP 0-9-1, 4.2.5.5, with RabbitMQ's field types).
func tableSize(t amqp.Table) int {
	size := 4
	for name, v := range t {
		size += 1 + len(name) + fieldSize(v)
	}
	return size
}

// fieldSize returns the size in bytes that the value of a header has in a message.
func fieldSize(v any) int {
	switch v := v.(type) {
	case nil:
		return 1
	case bool:
		return 2
	case string:
		return 5 + len(v)
	case []any:
		size := 5
		for _, v := range v {
			size += fieldSize(v)
		}
		return size
	case amqp.Table:
		return 1 + tableSize(v)
	case int64, float64:
		return 9
	}
	return math.MaxInt32 // impossible, because JSON has no other types
}
