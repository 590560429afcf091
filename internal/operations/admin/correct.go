package admin

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// Correction says what to change in the messages of events. All that it does not name stays as it is. The tags define the flags of the
// command correct.
type Correction struct {
	Exchange          *string           `name:"exchange" placeholder:"NAME" help:"The new exchange. If empty, AMQP's default exchange, where the routing key is the name of a queue."`
	RoutingKey        *string           `name:"routing-key" placeholder:"KEY" help:"The new routing key."`
	Headers           map[string]string `name:"header" mapsep:"none" placeholder:"NAME=VALUE" help:"Set a header; may be repeated, as may the following flags."`
	RemovedHeaders    []string          `name:"remove-header" sep:"none" placeholder:"NAME" help:"Remove a header."`
	Properties        map[string]string `name:"property" mapsep:"none" placeholder:"NAME=VALUE" help:"Set a property, such as priority or correlation_id."`
	RemovedProperties []string          `name:"remove-property" sep:"none" placeholder:"NAME" help:"Remove a property."`
	RenamedProperties map[string]string `name:"rename-property" mapsep:"none" placeholder:"OLD=NEW" help:"Rename a property, so that each event keeps its own value."`
}

func (c *Correction) check(e *ParamError) {
	e.require(c.Describe() != "", "say what to correct: the exchange, the routing key, a header or a property")
	e.require(c.Exchange == nil || len(*c.Exchange) <= 255, "the exchange must have at most 255 bytes")
	e.require(c.RoutingKey == nil || len(*c.RoutingKey) <= 255, "the routing key must have at most 255 bytes")
	checkProperty := func(name, value string) {
		if err := new(event.Properties).Set(name, value); err != nil {
			e.require(false, err.Error())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.Properties)) {
		checkProperty(name, c.Properties[name])
	}
	for _, newName := range slices.Sorted(maps.Values(c.RenamedProperties)) {
		checkProperty(newName, "")
	}
}

// Describe returns the changes, such as `set the exchange to "shop", remove the header "CC"`. It is empty if there are none.
func (c *Correction) Describe() string {
	var changes []string
	if c.Exchange != nil {
		changes = append(changes, fmt.Sprintf("set the exchange to %q", *c.Exchange))
	}
	if c.RoutingKey != nil {
		changes = append(changes, fmt.Sprintf("set the routing key to %q", *c.RoutingKey))
	}
	addPairs := func(format string, pairs map[string]string) {
		for _, name := range slices.Sorted(maps.Keys(pairs)) {
			changes = append(changes, fmt.Sprintf(format, name, pairs[name]))
		}
	}
	for _, name := range c.RemovedHeaders {
		changes = append(changes, fmt.Sprintf("remove the header %q", name))
	}
	addPairs("set the header %q to %q", c.Headers)
	addPairs("rename the property %q to %q", c.RenamedProperties)
	for _, name := range c.RemovedProperties {
		changes = append(changes, fmt.Sprintf("remove the property %q", name))
	}
	addPairs("set the property %q to %q", c.Properties)
	return strings.Join(changes, ", ")
}

// args returns the parameters of sql/statement/correct.sql that say what to change.
func (c *Correction) args() pgx.StrictNamedArgs {
	return pgx.StrictNamedArgs{
		"exchange":           c.Exchange,
		"routing_key":        c.RoutingKey,
		"headers":            encodeMembers(c.Headers, c.RemovedHeaders),
		"properties":         encodeMembers(c.Properties, c.RemovedProperties),
		"renamed_properties": encodeMembers(c.RenamedProperties, nil),
	}
}

// encodeMembers returns a JSON object with the given values, and with null for each removed name. It returns nil if there are neither.
func encodeMembers(values map[string]string, removed []string) *string {
	members := map[string]any{}
	for _, name := range removed {
		members[name] = nil
	}
	for name, value := range values {
		members[name] = value
	}
	if len(members) == 0 {
		return nil
	}
	text, _ := json.Marshal(members) // can't fail for strings
	return new(string(text))
}

// repair is the correction that an event needs which can't be sent as it is.
type repair struct {
	errorPart string // the beginning of the error, which is the same for all events with this fault
	flags     string // flags of the command correct; capitals stand for values that the operator has to choose
}

// repairs contains the errors of package publisher that a correction can cure, except those that name a property. The first that fits counts.
var repairs = []repair{
	{"its exchange", "--exchange NAME"},
	{"its routing key", "--routing-key KEY"},
	{"the routing key template fails", "--routing-key KEY"},
	{"its event type", "--property type=VALUE"},
	{"its aggregate id", "--property correlation_id=VALUE"},
	{`its header "CC"`, "--remove-header CC"},
	{`its header "BCC"`, "--remove-header BCC"},
	{"its header", "--remove-header NAME"},
	{"its properties are not a JSON object", "--property NAME=VALUE"},
}

var (
	// propertyError matches an error that names a property, if that name is safe in a shell command. Producers choose the name.
	propertyError = regexp.MustCompile(`^its property "(\w[\w.-]{0,38})"`)
	// wordStart matches the two letters between which snake_case has an underscore.
	wordStart = regexp.MustCompile(`([a-z])([A-Z])`)
)

// toSnakeCase converts a name such as correlationId or Correlation-Id to correlation_id.
func toSnakeCase(name string) string {
	return strings.ReplaceAll(strings.ToLower(wordStart.ReplaceAllString(name, "${1}_$2")), "-", "_")
}

// belongsInColumn reports whether an error names a property that has a column of its own. A correction could only remove it, and so the
// message would lose its value.
func belongsInColumn(lastError string) bool {
	match := propertyError.FindStringSubmatch(lastError)
	return match != nil && slices.Contains([]string{"content_type", "headers", "mandatory"}, toSnakeCase(match[1]))
}

// findRepair returns the correction for an event with the given last error. ok is false if the error does not ask for one.
func findRepair(lastError *string) (_ repair, ok bool) {
	if lastError == nil || belongsInColumn(*lastError) {
		return repair{}, false
	}
	if match := propertyError.FindStringSubmatch(*lastError); match != nil {
		name := match[1]
		meant := toSnakeCase(name)
		if meant != name && new(event.Properties).Set(meant, "") == nil {
			return repair{match[0], "--rename-property " + name + "=" + meant}, true
		}
		return repair{match[0], "--remove-property " + name}, true
	}
	if strings.HasPrefix(*lastError, "its property") {
		return repair{"its property", "--remove-property NAME"}, true
	}
	for _, r := range repairs {
		if strings.HasPrefix(*lastError, r.errorPart) {
			return r, true
		}
	}
	return repair{}, false
}

// SuggestCorrection returns the command that corrects an event, if its last error means that it would fail again as it is. Otherwise it
// returns "".
func SuggestCorrection(id uuid.UUID, lastError *string) string {
	r, ok := findRepair(lastError)
	if !ok {
		return ""
	}
	return fmt.Sprintf("outbox-relay correct %s %s --reason WHY", id, r.flags)
}

// NeedsCorrection reports whether the event is DEAD, and a redelivery would only make it DEAD again.
func (e *Event) NeedsCorrection() bool {
	return e.Status == event.Dead && SuggestCorrection(e.ID, e.LastError) != ""
}

// suggestForDead returns what an operator can do about a DEAD event. queue is the only queue that gets the event, or empty. pronoun is the
// word for the event in the texts.
func suggestForDead(id uuid.UUID, lastError *string, queue, pronoun string) []setup.Remedy {
	giveUp := suggest("or give "+pronoun+" up", "discard", id)
	if command := SuggestCorrection(id, lastError); command != "" {
		return append([]setup.Remedy{{Text: "correct " + pronoun + " (it keeps its position)", Command: command}}, giveUp...)
	}
	firstStep := "fix the cause, then"
	if lastError != nil && strings.HasPrefix(*lastError, "its payload") {
		firstStep = "raise the setting that the error names, then"
	} else if lastError != nil && belongsInColumn(*lastError) {
		firstStep = "as the owner of the schema, move the property to its column with an UPDATE, then"
	}
	return slices.Concat(suggest(firstStep, redeliverTo(queue), id), suggestRerouting(id, lastError, queue, pronoun), giveUp)
}

// reroutingFlag returns the flag of the command correct that helps if an error comes from a wrong exchange or routing key. It returns "" for
// other errors, and for an event that was redelivered to only one queue, because it goes there whatever its exchange and routing key are.
func reroutingFlag(lastError *string, queue string) string {
	switch {
	case lastError == nil, queue != "":
		return ""
	case strings.HasPrefix(*lastError, "no queue is bound"), strings.HasPrefix(*lastError, "there is no queue"):
		return "--routing-key KEY"
	case strings.HasPrefix(*lastError, "there is no such exchange"), strings.HasPrefix(*lastError, "no permission to publish"):
		return "--exchange NAME"
	}
	return ""
}

// isQueueMissing reports whether an event was redelivered to only one queue, and has failed because that queue does not exist.
func isQueueMissing(lastError *string, queue string) bool {
	return queue != "" && lastError != nil && strings.HasPrefix(*lastError, "there is no queue")
}

// suggestRerouting returns the remedy for an event that may have failed because of a wrong exchange, routing key or queue, and nil for others.
func suggestRerouting(id uuid.UUID, lastError *string, queue, pronoun string) []setup.Remedy {
	if isQueueMissing(lastError, queue) {
		return suggest("or name the right queue, if "+pronoun+" was redelivered to a wrong one", "redeliver --queue=QUEUE", id)
	}
	flag := reroutingFlag(lastError, queue)
	if flag == "" {
		return nil
	}
	return []setup.Remedy{{
		Text:    "or correct " + pronoun + " (it keeps its position), if its exchange or routing key is wrong",
		Command: fmt.Sprintf("outbox-relay correct %s %s --reason WHY", id, flag),
	}}
}

// suggestGroupCorrection returns the command that corrects all events that have failed like example, or "" if a correction can't help them.
// errorText selects the events, unless a part of it is known that all events with this fault share.
func suggestGroupCorrection(example *Event, errorText string) string {
	r, ok := findRepair(example.LastError)
	if !ok {
		r = repair{errorText, reroutingFlag(example.LastError, example.onlyQueue())}
	}
	if r.flags == "" || example.Status == event.Pending {
		return ""
	}
	return fmt.Sprintf("outbox-relay correct --status %s --error %s %s --reason WHY",
		example.Status, setup.QuoteForShell(r.errorPart, "TEXT"), r.flags)
}
