package publisher

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strconv"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
)

const (
	delayHeader = "x-delay"
	maxDelay    = math.MaxUint32 // in milliseconds
)

// isDelayed reports whether a message has a header x-delay, and goes to one of Options.DelayedExchanges. RabbitMQ returns such a message
// although it delivers it later.
func (o *Options) isDelayed(m *message) bool {
	return slices.Contains(o.DelayedExchanges, m.dest.exchange) && hasDelay(&m.event)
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
