package publisher

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"text/template"

	"github.com/outbox-relay/outbox-relay/event"
)

const defaultRoutingKey = "{{.EventType}}"

// destination is an exchange with a routing key.
type destination struct{ exchange, routingKey string }

func (d destination) String() string {
	if d.exchange == "" {
		return fmt.Sprintf("the default exchange with routing key %q", d.routingKey)
	}
	return fmt.Sprintf("exchange %q with routing key %q", d.exchange, d.routingKey)
}

// router chooses the destinations of events. Any goroutine may use it.
type router struct {
	exchange   string // for events that have none of their own
	routingKey routingKeyFunc
}

// route returns the destination to publish an event to, and its usual one. They differ only if the event is redelivered to a single queue.
// An error means that the routing key template fails for this event.
func (r router) route(e *event.Event) (dest, usual destination, err error) {
	usual.exchange = r.exchange
	if e.Exchange != nil {
		usual.exchange = *e.Exchange
	}
	if e.RoutingKey != nil {
		usual.routingKey = *e.RoutingKey
	} else {
		usual.routingKey, err = r.routingKey(e)
	}
	if e.Queue != nil { // the default exchange sends a message to the queue with this name
		return destination{exchange: "", routingKey: *e.Queue}, usual, err
	}
	return usual, usual, err
}

// Destination returns the exchange and the routing key with which a relay with the given settings publishes an event. It uses
// routing.Outbox in place of e.Outbox. An error means that the routing key template is wrong, or fails for this event.
func Destination(routing event.Routing, e event.Event) (exchange, routingKey string, err error) {
	keyFunc, err := parseRoutingKey(routing.RoutingKey)
	if err != nil {
		return "", "", fmt.Errorf("routing key template: %w", err)
	}
	e.Outbox = routing.Outbox
	dest, _, err := router{routing.Exchange, keyFunc}.route(&e)
	return dest.exchange, dest.routingKey, err
}

// routingKeyFunc returns the routing key for an event that has none of its own.
type routingKeyFunc func(*event.Event) (string, error)

// routingKeyData has the fields that a routing key template can use.
type routingKeyData struct {
	EventType, AggregateType, AggregateID, ID, Outbox string
	Sequence                                          int64
}

// CheckRoutingKey returns an error if a template for routing keys is wrong. A field that does not exist, as in {{.Typo}}, is noticed only
// when the template is executed, so CheckRoutingKey executes it for a sample event. It ignores other errors of the execution, because they
// may not occur for real events.
func CheckRoutingKey(text string) error {
	routingKey, err := parseRoutingKey(text)
	if err != nil {
		return fmt.Errorf("is not a Go template: %w", err)
	}
	_, err = routingKey(&event.Event{Type: "order.created", AggregateType: "order", AggregateID: "42", Sequence: 1})
	if err != nil && strings.Contains(err.Error(), "can't evaluate field") {
		return errors.New("an event has only EventType, AggregateType, AggregateID, ID, Sequence and Outbox")
	}
	return nil
}

// normalizeRoutingKey returns the same text for templates that differ only in their spelling, such as {{.ID}} and {{ .ID }}.
func normalizeRoutingKey(text string) string {
	t, err := template.New("routing key").Parse(cmp.Or(text, defaultRoutingKey))
	if err != nil || t.Tree == nil {
		return text
	}
	return t.Root.String()
}

// parseRoutingKey parses the template for routing keys, and returns a function that applies it to an event. The default template and fixed
// routing keys are common, so they are handled without the slower package text/template.
func parseRoutingKey(text string) (routingKeyFunc, error) {
	switch {
	case text == "" || strings.ReplaceAll(text, " ", "") == defaultRoutingKey:
		return func(e *event.Event) (string, error) { return e.Type, nil }, nil
	case !strings.Contains(text, "{{"):
		return func(*event.Event) (string, error) { return text, nil }, nil
	}
	t, err := template.New("routing key").Parse(text)
	if err != nil {
		return nil, err
	}
	return func(e *event.Event) (string, error) {
		var key strings.Builder
		data := routingKeyData{e.Type, e.AggregateType, e.AggregateID, e.ID.String(), e.Outbox, e.Sequence}
		if err := t.Execute(&key, data); err != nil {
			return "", fmt.Errorf("the routing key template fails for this event: %w", err)
		}
		return key.String(), nil
	}, nil
}
