package api

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

const (
	defaultLimit = 50
	maxLimit     = 1000
)

// list returns the events that match the query parameters.
func (s *server) list(r *http.Request) (any, error) {
	q, err := parseQuery(r, "status", "event_type", "aggregate_type", "aggregate_id", "ordering_key", "outcome", "error", "since", "until",
		"limit", "after", "order")
	if err != nil {
		return nil, err
	}
	page, err := parsePage(q)
	if err != nil {
		return nil, err
	}
	filter, err := s.outbox.ParseFilter(r.Context(), admin.FilterParams{
		Status: q["status"], EventType: q.Get("event_type"), AggregateType: q.Get("aggregate_type"),
		AggregateID: q.Get("aggregate_id"), OrderingKey: q.Get("ordering_key"), Outcome: q.Get("outcome"), Error: q.Get("error"),
		Since: q.Get("since"), Until: q.Get("until"),
	})
	if err != nil {
		return nil, err
	}
	return s.outbox.List(r.Context(), filter, page)
}

// listHeld returns the ordering keys whose events wait for a FAILED or a DEAD event.
func (s *server) listHeld(r *http.Request) (any, error) {
	q, err := parseQuery(r, "limit")
	if err != nil {
		return nil, err
	}
	limit, err := parseLimit(q)
	if err != nil {
		return nil, err
	}
	return s.outbox.ListHeld(r.Context(), limit)
}

// parseQuery returns the query parameters of the request. If a parameter is unknown, parseQuery returns an error. If it ignored
// a misspelt filter, for example, the response would contain events that the client did not ask for.
func parseQuery(r *http.Request, known ...string) (url.Values, error) {
	q := r.URL.Query() // serve has rejected damaged parameters
	q.Del("outbox")
	for name := range q {
		if !slices.Contains(known, name) {
			return nil, badRequest(fmt.Sprintf("there is no parameter %.50q; the parameters are %s", name, strings.Join(known, ", ")))
		}
	}
	return q, nil
}

// parseLimit returns the value of the query parameter "limit", or defaultLimit if it is missing.
func parseLimit(q url.Values) (int, error) {
	text := q.Get("limit")
	if text == "" {
		return defaultLimit, nil
	}
	limit, err := strconv.Atoi(text)
	if err != nil || limit < 1 || limit > maxLimit {
		return 0, badRequest(fmt.Sprintf("limit must be 1 to %d", maxLimit))
	}
	return limit, nil
}

// parsePage parses the query parameters "after", "limit" and "order".
func parsePage(q url.Values) (p admin.PageRequest, err error) {
	p.After = q.Get("after")
	if p.Limit, err = parseLimit(q); err != nil {
		return p, err
	}
	switch order := q.Get("order"); order {
	case "", "newest":
	case "oldest":
		p.OldestFirst = true
	default:
		return p, badRequest("order must be newest or oldest")
	}
	return p, nil
}
