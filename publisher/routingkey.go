package publisher

import (
	"errors"
	"fmt"
	"strings"
	"text/template"

	"github.com/outbox-relay/outbox-relay/event"
)

const defaultRoutingKey = "{{.EventType}}"

// routingKeyFunc returns the routing key for an event that has none of its own. Several goroutines may call it at the same time.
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
