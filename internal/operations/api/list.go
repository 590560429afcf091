package api

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// list returns the events that match the query parameters.
func (s *server) list(r *http.Request) (any, error) {
	q, err := parseQuery(r, "status", "event_type", "aggregate_type", "aggregate_id", "ordering_key", "outcome", "error", "since", "until",
		"published_since", "published_until", "given_up_by", "limit", "after", "order")
	if err != nil {
		return nil, err
	}
	if !slices.Contains([]string{"", "newest", "oldest"}, q.Get("order")) {
		return nil, badRequest("order must be newest or oldest")
	}
	return s.outbox.List(r.Context(), admin.FilterParams{
		Status: q["status"], EventType: q.Get("event_type"), AggregateType: q.Get("aggregate_type"),
		AggregateID: q.Get("aggregate_id"), OrderingKey: q.Get("ordering_key"), Outcome: q.Get("outcome"), Error: q.Get("error"),
		Since: q.Get("since"), Until: q.Get("until"), PublishedSince: q.Get("published_since"), PublishedUntil: q.Get("published_until"),
		GivenUpBy: q.Get("given_up_by"),
	}, admin.PageRequest{After: q.Get("after"), Limit: readLimit(q), OldestFirst: q.Get("order") == "oldest"})
}

// listHeld returns the ordering keys whose events wait for a FAILED or a DEAD event.
func (s *server) listHeld(r *http.Request) (any, error) {
	q, err := parseQuery(r, "limit")
	if err != nil {
		return nil, err
	}
	return s.outbox.ListHeld(r.Context(), readLimit(q))
}

// maxLimit is lower than the limit of the command list, because a response takes memory from the relay.
const maxLimit = 1000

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
	if readLimit(q) > maxLimit {
		return nil, badRequest(fmt.Sprintf("limit must be 1 to %d", maxLimit))
	}
	return q, nil
}

// readLimit returns the query parameter "limit", which is 50 by default. If it is no number, the result is 0, which package admin rejects.
func readLimit(q url.Values) int {
	limit, _ := strconv.Atoi(cmp.Or(q.Get("limit"), "50"))
	return limit
}
