package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

// FailureGroup describes events that failed for the same cause.
type FailureGroup struct {
	Cause   string       // the error, or the most frequent one of several
	Outcome string       // outcome in the last entry of the events' timelines, such as returned; "none" if the timelines are empty
	Status  event.Status // FAILED, DEAD, or PENDING for events that RabbitMQ did not accept and that will be sent again
	Events  int          // number of events in this group, of those that Failures has read

	Truncated       bool      // whether there may be more events, because Failures has not read all of them
	OldestCreatedAt time.Time // created_at of the oldest event that was read
	NewestCreatedAt time.Time // created_at of the newest event that was read

	Example Event        // the oldest event of the group
	Filter  FilterParams // selects the events of the group
	Remedy  string       // what an operator can do

	CorrectCommand  string // corrects the events with the error Cause; empty if a correction can't help them
	NeedsCorrection bool   // whether a redelivery would only make these events DEAD again
}

const (
	// Failures reads at most maxFailures events that will be tried again, and as many that will not. This takes some tens of milliseconds.
	maxFailures = 10_000
	// maxErrors is the maximum number of different errors that Failures reads.
	maxErrors = 1000
	// maxErrorLength is the length in bytes to which Failures shortens errors. Longer errors would make the filters too long for a URL.
	maxErrorLength = 500
	// maxSeparateErrors is the maximum number of errors with the same status and outcome that get their own groups. For example, if no queue
	// is bound for three types of events, each needs its own binding. If there are more errors, they probably contain ids.
	maxSeparateErrors = 5
)

// Failures returns up to limit groups of failed events, the largest first. The Filter of a group selects exactly its events, unless
// Truncated is true or events have changed since.
func (o *Outbox) Failures(ctx context.Context, limit int) ([]FailureGroup, error) {
	args := pgx.StrictNamedArgs{"max_events": maxFailures, "max_counted": maxCountedEvents, "max_groups": maxErrors}
	groups, err := query(ctx, o, o.sql.CountFailures, args, scanFailures)
	if err != nil {
		return nil, fmt.Errorf("reading failed events: %w", o.explain(ctx, err))
	}
	byOutcome := map[string][]FailureGroup{}
	for _, g := range groups {
		g.Truncated = g.Truncated || len(groups) == maxErrors
		key := string(g.Status) + " " + g.Outcome
		byOutcome[key] = append(byOutcome[key], g)
	}
	result := []FailureGroup{}
	for _, similar := range byOutcome {
		if len(similar) > maxSeparateErrors || overlap(similar) {
			similar = []FailureGroup{merge(similar)}
		}
		result = append(result, similar...)
	}
	slices.SortFunc(result, func(a, b FailureGroup) int {
		return cmp.Or(cmp.Compare(b.Events, a.Events), cmp.Compare(a.Example.Sequence, b.Example.Sequence))
	})
	return result[:min(len(result), limit)], nil
}

// scanFailures reads a row of sql/statement/count_failures.sql. All events of the row have the same error.
func scanFailures(row pgx.CollectableRow) (FailureGroup, error) {
	r, err := pgx.RowToStructByName[struct {
		Event
		Events         int
		Truncated      bool
		Oldest, Newest time.Time
	}](row)
	outcome, text := noOutcome, ""
	if r.Outcome != nil {
		outcome = *r.Outcome
	}
	if r.LastError != nil {
		text = strings.ToValidUTF8((*r.LastError)[:min(len(*r.LastError), maxErrorLength)], "")
	}
	return FailureGroup{
		Cause: cmp.Or(text, "the error was not saved"), Outcome: outcome, Status: r.Status, Events: r.Events,
		Truncated: r.Truncated, OldestCreatedAt: r.Oldest, NewestCreatedAt: r.Newest, Example: r.Event,
		Filter: FilterParams{Status: []string{string(r.Status)}, Outcome: outcome, Error: strings.TrimSpace(text)},
		Remedy: remedy(outcome, &r.Event),

		CorrectCommand:  suggestGroupCorrection(&r.Event, strings.TrimSpace(text)),
		NeedsCorrection: r.NeedsCorrection(),
	}, err
}

// overlap reports whether the filter of one group would also select the events of another.
func overlap(groups []FailureGroup) bool {
	for i, a := range groups {
		for j, b := range groups {
			if i != j && strings.Contains(strings.ToLower(a.Filter.Error), strings.ToLower(b.Filter.Error)) {
				return true
			}
		}
	}
	return false
}

// merge returns one group for all groups of a status and an outcome. The first one must be the largest.
func merge(groups []FailureGroup) FailureGroup {
	g := groups[0]
	g.Cause, g.Filter.Error = "different errors, such as: "+g.Cause, ""
	for _, other := range groups[1:] {
		g.Events += other.Events
		if other.OldestCreatedAt.Before(g.OldestCreatedAt) {
			g.OldestCreatedAt, g.Example = other.OldestCreatedAt, other.Example
		}
		if other.NewestCreatedAt.After(g.NewestCreatedAt) {
			g.NewestCreatedAt = other.NewestCreatedAt
		}
	}
	return g
}

// remedy returns a text that says what an operator can do about events that have failed like example, with the given last outcome.
func remedy(outcome string, example *Event) string {
	if example.NeedsCorrection() {
		return "These events can't be sent as they are. Correct them: they keep their position, before the later ones of their " +
			"ordering keys. Fix their producer, too."
	}
	const afterOutage = " The relay sends the events by itself as soon as it can."
	var firstStep string
	switch outcome {
	case event.Nacked.String():
		return "Find the queue that is full, has no leader or has failed, and start its consumers or repair it." + afterOutage +
			" If only some of them go to that queue, redeliver the others, which sends them at once."
	case event.Unsent.String(), event.Unknown.String():
		return "Check that RabbitMQ is running, and that the relay can connect to it." + afterOutage
	case event.Unsendable.String():
		return "These events can't be sent as they are. Raise the setting that the error names, or UPDATE the wrong column as the owner of " +
			"the schema, and then redeliver them. Or discard them."
	case event.Returned.String():
		firstStep = "Start the consumer that declares the queue, or bind a queue to this exchange with this routing key."
		if e := example.LastError; e != nil && strings.HasPrefix(*e, "there is no queue") { // sent directly to a queue, so no binding is missing
			firstStep = "Start the consumer that declares the queue, or create the queue."
		}
	case event.ClosedChannel.String():
		firstStep = "Create the exchange, or give the relay's user the permission that the error names."
	case "taken_over":
		firstStep = "One relay after another died or hung while it was sending these events, so look for the cause in their logs."
	default:
		firstStep = "Fix the cause that the error names."
	}
	text := firstStep + " The relay then sends the events with their next attempt, or at once if you redeliver them."
	if example.Status == event.Dead {
		text = firstStep + " Then redeliver the events."
	}
	if isQueueMissing(example.LastError, example.onlyQueue()) {
		text += " They were redelivered only to that queue, so add --queue again, with the right name if it was wrong."
	}
	if reroutingFlag(example.LastError, example.onlyQueue()) != "" {
		text += " If their exchange or routing key is wrong, use the command correct instead."
	}
	return text
}
