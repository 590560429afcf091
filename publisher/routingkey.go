package publisher

import (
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
	EventType, AggregateType, AggregateID, ID string
	Sequence                                  int64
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
		data := routingKeyData{e.Type, e.AggregateType, e.AggregateID, e.ID.String(), e.Sequence}
		if err := t.Execute(&key, data); err != nil {
			return "", fmt.Errorf("the routing key template fails for this event: %w", err)
		}
		return key.String(), nil
	}, nil
}
