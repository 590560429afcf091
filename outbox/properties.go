package outbox

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"
)

// Properties are the AMQP properties that a producer can set, with the same types as in amqp.Publishing. A zero value means the default.
// The message_id is always Event.ID, and all messages are persistent.
type Properties struct {
	// Priority lets the message overtake others in a queue with priorities, even those with the same ordering key.
	Priority uint8 `json:"priority,omitempty"`
	// Expiration is the number of milliseconds that the message may stay in a queue, such as "60000"; at most ten years. The time in the
	// outbox does not count.
	Expiration string `json:"expiration,omitempty"`
	// ReplyTo is the name of the queue for replies. It can't be amq.rabbitmq.reply-to.
	ReplyTo string `json:"reply_to,omitempty"`

	CorrelationID   string    `json:"correlation_id,omitempty"`   // by default Event.AggregateID
	ContentEncoding string    `json:"content_encoding,omitempty"` // such as "gzip"
	Type            string    `json:"type,omitempty"`             // by default Event.EventType
	AppID           string    `json:"app_id,omitempty"`           // by default "outbox-relay"
	Timestamp       time.Time `json:"timestamp"`                  // sent in whole seconds; by default the beginning of the transaction
}

// maxExpiration is RabbitMQ's limit of ten years, in milliseconds.
const maxExpiration = 315_360_000_000

// encode returns the value of the column properties, or nil if no property is set. It returns an error if the relay would refuse one.
// Event.validate checks the strings.
func (p Properties) encode() (*string, error) {
	if p == (Properties{}) {
		return nil, nil
	}
	p.Timestamp = p.Timestamp.UTC()
	expiration, err := strconv.ParseUint(p.Expiration, 10, 64)
	switch {
	case p.Expiration != "" && (err != nil || expiration > maxExpiration):
		return nil, fmt.Errorf("Properties.Expiration must be a whole number of milliseconds, from 0 to ten years, and is %.40q", p.Expiration)
	case p.ReplyTo == "amq.rabbitmq.reply-to":
		return nil, errors.New("Properties.ReplyTo must name a real queue, because with amq.rabbitmq.reply-to only the relay could get the reply")
	case !p.Timestamp.IsZero() && (p.Timestamp.Year() < 1970 || p.Timestamp.Year() > 9999):
		return nil, fmt.Errorf("Properties.Timestamp must be in the years 1970 to 9999, and is %s", p.Timestamp)
	}
	column := struct {
		Properties
		Timestamp *time.Time `json:"timestamp,omitempty"` // a pointer, because Go 1.23 ignores the option omitzero
	}{Properties: p}
	if !p.Timestamp.IsZero() {
		column.Timestamp = &p.Timestamp
	}
	text, err := json.Marshal(column)
	if err != nil {
		return nil, fmt.Errorf("Properties can't be encoded as JSON: %w", err)
	}
	return nullIfEmpty(string(text)), nil
}
