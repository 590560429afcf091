package web

import (
	"net/url"
	"strings"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// readFilter returns the filter in the parameters of a URL or a form. The parameters have the same names as those of GET /api/events.
func readFilter(q url.Values) admin.FilterParams {
	get := func(name string) string { return strings.TrimSpace(q.Get(name)) }
	f := admin.FilterParams{
		EventType: get("event_type"), AggregateType: get("aggregate_type"), AggregateID: get("aggregate_id"), OrderingKey: get("ordering_key"),
		Outcome: get("outcome"), Error: get("error"), Since: get("since"), Until: get("until"),
		PublishedSince: get("published_since"), PublishedUntil: get("published_until"), GivenUpBy: get("given_up_by"),
	}
	for _, status := range q["status"] {
		if status != "" {
			f.Status = append(f.Status, strings.ToUpper(status))
		}
	}
	return f
}

// changeURL returns the URL, relative to /ui/, of the view where the user can redeliver or discard all events that match a filter. action
// is "redeliver" or "discard".
func changeURL(action string, f admin.FilterParams) string {
	q := filterValues(f)
	q.Set("action", action)
	return "change?" + q.Encode()
}

// eventsURL returns the URL, relative to /ui/, of the events that match a filter.
func eventsURL(f admin.FilterParams) string { return "events?" + filterValues(f).Encode() }

// filterValues returns the parameters of a URL for a filter. readFilter does the opposite.
func filterValues(f admin.FilterParams) url.Values {
	q := url.Values{}
	for name, value := range map[string]string{
		"event_type": f.EventType, "aggregate_type": f.AggregateType, "aggregate_id": f.AggregateID, "ordering_key": f.OrderingKey,
		"outcome": f.Outcome, "error": f.Error, "since": f.Since, "until": f.Until,
		"published_since": f.PublishedSince, "published_until": f.PublishedUntil, "given_up_by": f.GivenUpBy,
	} {
		if value != "" {
			q.Set(name, value)
		}
	}
	for _, status := range f.Status {
		q.Add("status", status)
	}
	return q
}
