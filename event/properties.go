package event

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The package outbox repeats these rules, because it can't import this package.
const (
	maxPropertyBytes = 255             // a short string (AMQP 0-9-1, 4.2.5.3)
	maxExpiration    = 315_360_000_000 // ten years in milliseconds; above it RabbitMQ closes the channel
	maxTimestamp     = 1 << 53         // far more than seconds need, because some producers send milliseconds

	// RabbitMQ closes a channel that publishes with this reply_to, unless the same channel consumes the replies
	// (https://www.rabbitmq.com/docs/direct-reply-to).
	directReplyTo = "amq.rabbitmq.reply-to"
)

// Properties are the properties of a message that a producer can set. Zero values are not sent.
type Properties struct {
	Priority        uint8
	Expiration      string // milliseconds
	ReplyTo         string
	CorrelationID   string
	ContentEncoding string
	Type            string
	AppID           string
	Timestamp       time.Time
}

// MessageProperties returns the properties of the event's message: those in e.Properties, and defaults for the others. An error names a
// property that is unknown or has an impossible value.
func (e *Event) MessageProperties() (Properties, error) {
	p := Properties{CorrelationID: e.AggregateID, Type: e.Type, AppID: "outbox-relay"}
	if e.CreatedAt.Unix() >= 0 { // AMQP has no earlier timestamps
		p.Timestamp = e.CreatedAt
	}
	if len(e.Properties) == 0 {
		return p, nil
	}
	d := json.NewDecoder(bytes.NewReader(e.Properties))
	d.UseNumber()
	var members map[string]any // stays nil if the properties are null
	if err := d.Decode(&members); err != nil {
		return p, fmt.Errorf("its properties are not a JSON object: %w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(members)) { // sorted, so that equal events get the same error
		if members[name] == nil {
			continue
		}
		if err := p.Set(name, members[name]); err != nil {
			return p, fmt.Errorf("its %w", err)
		}
	}
	return p, nil
}

// Set sets the property that AMQP calls name, such as reply_to. The value is a string, or a json.Number if the property is a number. An
// empty string removes the property. An error names the property, and says what it accepts.
func (p *Properties) Set(name string, value any) (err error) {
	switch name {
	case "priority":
		p.Priority, err = parsePriority(value)
	case "expiration":
		p.Expiration, err = parseExpiration(value)
	case "reply_to":
		if p.ReplyTo, err = parseShortString(value); p.ReplyTo == directReplyTo {
			err = errors.New("must name a real queue, because with " + directReplyTo + " only the relay could get the reply")
		}
	case "correlation_id":
		p.CorrelationID, err = parseShortString(value)
	case "content_encoding":
		p.ContentEncoding, err = parseShortString(value)
	case "type":
		p.Type, err = parseShortString(value)
	case "app_id":
		p.AppID, err = parseShortString(value)
	case "timestamp":
		p.Timestamp, err = parseTimestamp(value)
	case "message_id":
		err = errors.New("can't be set, because it is always the event's id")
	case "delivery_mode":
		err = errors.New("can't be set, because all messages are persistent")
	case "content_type", "headers", "mandatory":
		err = errors.New("has a column of its own")
	default:
		err = errors.New("is not one of priority, expiration, reply_to, correlation_id, content_encoding, type, app_id and timestamp")
	}
	if err != nil {
		return fmt.Errorf("property %.40q %w", name, err)
	}
	return nil
}

func parseShortString(value any) (string, error) {
	text, ok := value.(string)
	if !ok || len(text) > maxPropertyBytes {
		return "", fmt.Errorf("must be a string of at most %d bytes", maxPropertyBytes)
	}
	return text, nil
}

func parsePriority(value any) (uint8, error) {
	if n, ok := parseWholeNumber(value, math.MaxUint8); ok || value == "" {
		return uint8(n), nil
	}
	return 0, errors.New("must be a whole number from 0 to 255")
}

func parseExpiration(value any) (string, error) {
	if value == "" {
		return "", nil
	}
	if n, ok := parseWholeNumber(value, maxExpiration); ok {
		return strconv.FormatUint(n, 10), nil
	}
	return "", errors.New("must be a whole number of milliseconds, from 0 to ten years")
}

func parseTimestamp(value any) (time.Time, error) {
	if value == "" {
		return time.Time{}, nil
	}
	text := fmt.Sprint(value)
	if seconds, err := strconv.ParseFloat(text, 64); err == nil && seconds >= 0 && seconds < maxTimestamp {
		return time.Unix(int64(seconds), 0), nil
	}
	if t, err := time.Parse(time.RFC3339, text); err == nil && t.Unix() >= 0 {
		return t, nil
	}
	return time.Time{}, errors.New("must be a time from 1970 on, in seconds or like 2026-01-02T15:04:05Z")
}

// parseWholeNumber accepts a number, or a string that contains one. It allows zeros after the point, because SQL's arithmetic adds them.
func parseWholeNumber(value any, limit uint64) (n uint64, ok bool) {
	whole, fraction, _ := strings.Cut(fmt.Sprint(value), ".")
	n, err := strconv.ParseUint(whole, 10, 64)
	return n, err == nil && n <= limit && strings.Trim(fraction, "0") == ""
}
