package admin

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// FilterParams is a Filter as the user has written it, in the flags of a command or in a request to the API. Parse converts it.
type FilterParams struct {
	Status        []string `json:"status"`
	EventType     string   `json:"event_type"`
	AggregateType string   `json:"aggregate_type"`
	AggregateID   string   `json:"aggregate_id"`
	OrderingKey   string   `json:"ordering_key"`
	Outcome       string   `json:"outcome"`
	Error         string   `json:"error"`
	Since         string   `json:"since"`
	Until         string   `json:"until"`
}

// Outcomes are the valid values of FilterParams.Outcome: the results of an attempt to publish (see event.Verdict), other entries in the
// timeline of an event, such as redelivered, and noOutcome.
var Outcomes = []string{
	"nacked", "returned", "refused", "impossible", "unknown", "unsent", "taken_over", "redelivered", "discarded", noOutcome,
}

// noOutcome selects events whose timeline is empty.
const noOutcome = "none"

// ParamError means that the value of a parameter is invalid.
type ParamError struct {
	Name, Value string
	Requirement string // such as "must be a UUID"
}

func (e *ParamError) Error() string { return e.Name + " " + e.Requirement }

// Empty reports whether no parameter is given, so that every event matches.
func (p *FilterParams) Empty() bool {
	return len(p.Status) == 0 && p.EventType+p.AggregateType+p.AggregateID+p.OrderingKey+p.Outcome+p.Error+p.Since+p.Until == ""
}

// Parse returns the filter, and an error for each invalid parameter. If Since or Until is a duration, such as 90m, it means 90 minutes
// before now.
func (p *FilterParams) Parse(now time.Time) (f Filter, paramErrs []*ParamError) {
	f = Filter{
		EventType: p.EventType, AggregateType: p.AggregateType, AggregateID: p.AggregateID, OrderingKey: p.OrderingKey,
		Outcome: p.Outcome, Error: p.Error,
	}
	for _, text := range p.Status {
		status := event.Status(strings.ToUpper(text))
		if !slices.Contains(event.Statuses, status) {
			paramErrs = append(paramErrs, &ParamError{"status", text, "must be PENDING, PUBLISHING, PUBLISHED, FAILED, DEAD or DISCARDED"})
		}
		f.Statuses = append(f.Statuses, status)
	}
	if p.Outcome != "" && !slices.Contains(Outcomes, p.Outcome) {
		paramErrs = append(paramErrs, &ParamError{"outcome", p.Outcome, "must be one of " + strings.Join(Outcomes, ", ")})
	}
	for _, bound := range []struct {
		name, text string
		time       *time.Time
	}{{"since", p.Since, &f.Since}, {"until", p.Until, &f.Until}} {
		if bound.text == "" {
			continue
		}
		var err error
		if *bound.time, err = parseTime(bound.text, now); err != nil {
			paramErrs = append(paramErrs, &ParamError{bound.name, bound.text, err.Error()})
		}
	}
	return f, paramErrs
}

// parseTime parses a time such as 2026-05-04T13:00:00Z, a day such as 2026-05-04 (in UTC), or a duration before now such as 90m.
func parseTime(text string, now time.Time) (time.Time, error) {
	for _, layout := range []string{time.RFC3339Nano, time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil && !t.IsZero() { // the zero time would mean no limit
			return t, nil
		}
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return time.Time{}, errors.New("must be a time such as 2026-05-04T13:00:00Z, a day such as 2026-05-04, or how long ago, " +
			"such as 90m")
	}
	return now.Add(-d), nil
}

// ParseFilter returns the filter for params. It uses the database's clock, so 90m means 90 minutes before the database's current time. If a
// parameter is invalid, ParseFilter returns a *ParamError.
func (o *Outbox) ParseFilter(ctx context.Context, params FilterParams) (Filter, error) {
	now, err := o.databaseTime(ctx)
	if err != nil {
		return Filter{}, err
	}
	f, paramErrs := params.Parse(now)
	if paramErrs != nil {
		return f, paramErrs[0]
	}
	return f, nil
}
