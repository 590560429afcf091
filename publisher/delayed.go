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

// acceptDelayedMessages changes the outcomes of delayed messages from Returned to Acked, because RabbitMQ returns these messages although
// it delivers them later. Delayed messages have a header x-delay, and go to one of Options.DelayedExchanges.
func (p *Publisher) acceptDelayedMessages(b *batch) {
	for i := range b.outcomes {
		e, o := &b.events[i], &b.outcomes[i]
		if o.Verdict == event.Returned && hasDelay(e) && slices.Contains(p.opts.DelayedExchanges, b.builder.destinationOf(e).exchange) {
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
