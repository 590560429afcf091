package admin

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

// FailureGroup describes events that failed for the same cause.
type FailureGroup struct {
	Cause   string       // the error; "…" stands for a part that differs between the events, such as an id
	Outcome string       // outcome in the last entry of the events' timelines, such as returned; "none" if the timelines are empty
	Status  event.Status // FAILED, DEAD, or PENDING for events that RabbitMQ did not accept and that will be sent again
	Events  int          // number of events in this group, of those that Failures has read

	Truncated       bool      // whether there may be more events, because Failures has not read all of them
	OldestCreatedAt time.Time // created_at of the oldest event that was read
	NewestCreatedAt time.Time // created_at of the newest event that was read

	Example Event        // the oldest event of the group
	Filter  FilterParams // selects the events of the group
	Remedy  string       // what an operator can do
}

const (
	// Failures reads at most maxFailures events that will be tried again, and as many that will not. This takes some tens of milliseconds.
	maxFailures = 10_000
	// maxErrors is the maximum number of different errors that Failures reads.
	maxErrors = 1000
	// maxErrorLength is the length in bytes to which Failures shortens errors. Longer errors would make the filters too long for a URL.
	maxErrorLength = 500
	// maxSimilarErrors is the maximum number of errors that get their own groups although they differ only in a name or a number. For example,
	// if no queue is bound for three types of events, there are three errors, and each needs its own remedy. If there are more than
	// maxSimilarErrors, the names probably contain ids, and one group contains all these errors.
	maxSimilarErrors = 5
)

// Failures returns up to limit groups of failed events, the largest first. The Filter of a group selects exactly its events, unless
// Truncated is true or events have changed since.
func (o *Outbox) Failures(ctx context.Context, limit int) ([]FailureGroup, error) {
	args := pgx.StrictNamedArgs{"max_events": maxFailures, "max_counted": maxCountedEvents, "max_groups": maxErrors}
	groups, err := query(ctx, o, o.sql.CountFailures, args, scanFailures)
	if err != nil {
		return nil, fmt.Errorf("reading failed events: %w", o.explain(ctx, err))
	}
	isTruncated := len(groups) == maxErrors
	groups = mergeOverlapping(mergeSimilar(groups))
	slices.SortStableFunc(groups, func(a, b *mergeableGroup) int { return cmp.Compare(b.Events, a.Events) })
	result := make([]FailureGroup, 0, limit)
	for _, g := range groups[:min(len(groups), limit)] {
		g.Truncated = g.Truncated || isTruncated
		g.Cause, g.Remedy = g.errors.String(), remedy(g.Outcome, g.Status, g.errors.String())
		g.Filter = FilterParams{Status: []string{string(g.Status)}, Outcome: g.Outcome, Error: g.errors.commonText()}
		result = append(result, g.FailureGroup)
	}
	return result, nil
}

// mergeableGroup is a FailureGroup that other groups can be merged into.
type mergeableGroup struct {
	FailureGroup
	errors errorSet
}

// scanFailures reads a row of sql/statement/count_failures.sql. All events of the row have the same error.
func scanFailures(row pgx.CollectableRow) (*mergeableGroup, error) {
	r, err := pgx.RowToStructByName[struct {
		Event
		Events         int
		Truncated      bool
		Oldest, Newest time.Time
	}](row)
	g := &mergeableGroup{FailureGroup: FailureGroup{
		Events: r.Events, Truncated: r.Truncated, OldestCreatedAt: r.Oldest, NewestCreatedAt: r.Newest, Example: r.Event,
	}}
	g.Status, g.Outcome = g.Example.Status, noOutcome
	if g.Example.Outcome != nil {
		g.Outcome = *g.Example.Outcome
	}
	text := ""
	if g.Example.LastError != nil {
		text = strings.ToValidUTF8((*g.Example.LastError)[:min(len(*g.Example.LastError), maxErrorLength)], "")
	}
	g.errors = newErrorSet(text)
	return g, err
}

// merge adds the events of another group with the same status and outcome.
func (g *mergeableGroup) merge(other *mergeableGroup) {
	g.Events += other.Events
	g.Truncated = g.Truncated || other.Truncated
	if other.OldestCreatedAt.Before(g.OldestCreatedAt) {
		g.OldestCreatedAt, g.Example = other.OldestCreatedAt, other.Example
	}
	if other.NewestCreatedAt.After(g.NewestCreatedAt) {
		g.NewestCreatedAt = other.NewestCreatedAt
	}
	g.errors.add(&other.errors)
}

// variablePart matches the parts of an error that may differ between events with the same cause: words that contain a digit, such as ids,
// and quoted names, except the name of an exchange.
var variablePart = regexp.MustCompile(`(exchange "[^"]*")|"[^"]*"|[\pL\d_-]*\d[\pL\d_-]*`)

// mergeSimilar merges groups whose errors differ only in variable parts, if there are more than maxSimilarErrors such groups.
func mergeSimilar(groups []*mergeableGroup) []*mergeableGroup {
	type pattern struct {
		status  event.Status
		outcome string
		error   string // the error with "…" instead of its variable parts
	}
	patterns, groupCounts := make([]pattern, len(groups)), map[pattern]int{}
	for i, g := range groups {
		patterns[i] = pattern{g.Status, g.Outcome, variablePart.ReplaceAllString(g.errors.prefix, "$1…")}
		groupCounts[patterns[i]]++
	}
	var merged []*mergeableGroup
	first := map[pattern]*mergeableGroup{}
	for i, g := range groups {
		switch p := patterns[i]; {
		case groupCounts[p] <= maxSimilarErrors:
			merged = append(merged, g)
		case first[p] == nil:
			first[p], merged = g, append(merged, g)
		default:
			first[p].merge(g)
		}
	}
	return merged
}

// mergeOverlapping merges groups until the filter of each group selects no events of another group. For example, it merges two groups whose
// errors differ only in the case of letters, because the filter ignores the case.
func mergeOverlapping(groups []*mergeableGroup) []*mergeableGroup {
	for i := 0; i < len(groups); {
		g, oldCount := groups[i], len(groups)
		text := g.errors.commonText()
		groups = slices.DeleteFunc(groups, func(other *mergeableGroup) bool {
			if other == g || other.Status != g.Status || other.Outcome != g.Outcome || !other.errors.anyContains(text) {
				return false
			}
			g.merge(other)
			return true
		})
		if i++; len(groups) < oldCount {
			i = 0 // the filter of g may match more events now, so compare all groups again
		}
	}
	return groups
}

// plainDestination finds the exchange and the routing key in an error of the relay. It matches only names that are safe in a shell command,
// because operators copy the command that remedy returns.
var plainDestination = regexp.MustCompile(`exchange "([\w.-]+)" with routing key "([\w.-]+)"`)

// remedy returns a text that says what an operator can do about events with the given last outcome, status and error.
func remedy(outcome string, status event.Status, lastError string) string {
	const afterOutage = " The relay sends the events by itself as soon as it can."
	var firstStep string
	switch outcome {
	case event.Nacked.String():
		return "Find the queue that is full, has no leader or has failed, and start its consumers or repair it." + afterOutage +
			" If only some of them go to that queue, redeliver the others, which sends them at once."
	case event.Unsent.String(), event.Unknown.String():
		return "Check that RabbitMQ is running, and that the relay can connect to it." + afterOutage
	case event.Unsendable.String():
		return "These events can't be sent as they are. Insert corrected events, and discard these; or if the error names a setting, " +
			"raise it and redeliver them."
	case event.Returned.String():
		if strings.HasPrefix(lastError, "there is no queue") { // it was sent directly to a queue, so no binding is missing
			firstStep = "Start the consumer that declares the queue, or create the queue."
			break
		}
		exchange, routingKey := "EXCHANGE", "KEY"
		if match := plainDestination.FindStringSubmatch(lastError); match != nil {
			exchange, routingKey = match[1], match[2]
		}
		firstStep = fmt.Sprintf("Start the consumer that declares the queue, or bind a queue in RabbitMQ: rabbitmqadmin declare binding source=%s "+
			"destination=QUEUE routing_key=%s.", exchange, routingKey)
	case event.ClosedChannel.String():
		firstStep = "Create the exchange, or give the relay's user the permission that the error names."
	case "taken_over":
		firstStep = "One relay after another died or hung while it was sending these events, so look for the cause in their logs."
	default:
		firstStep = "Correct the cause that the error names."
	}
	if status == event.Dead {
		return firstStep + " Then redeliver the events."
	}
	return firstStep + " The relay then sends the events with their next attempt, or at once if you redeliver them."
}
