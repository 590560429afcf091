package web

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// eventsPerPage is the number of events in a list.
const eventsPerPage = 50

// eventsData is the data of the events template.
type eventsData struct {
	Filter      admin.FilterParams
	OldestFirst bool
	List        *admin.EventPage
	Problem     string // why the events can't be listed; empty if they are
	IsFirst     bool   // whether this is the first page
	Statuses    []event.Status
	Outcomes    []string
}

// HasStatus reports whether the filter selects this status.
func (d *eventsData) HasStatus(status event.Status) bool {
	return slices.Contains(d.Filter.Status, string(status))
}

// PageURL returns the URL of the page that begins after the cursor, or of the first page if the cursor is empty.
func (d *eventsData) PageURL(cursor string) string {
	q := filterValues(d.Filter)
	if d.OldestFirst {
		q.Set("order", "oldest")
	}
	if cursor != "" {
		q.Set("after", cursor)
	}
	return "events?" + q.Encode()
}

// events returns a page of the events that match the filter in the URL.
func (s *server) events(r *http.Request) (any, error) {
	q := r.URL.Query()
	data := &eventsData{
		Filter: readFilter(q), OldestFirst: q.Get("order") == "oldest", IsFirst: q.Get("after") == "", Statuses: event.Statuses,
		Outcomes: admin.Outcomes,
	}
	ctx, cancel := context.WithTimeout(r.Context(), s.opts.ReadTimeout/3)
	defer cancel()
	var err error
	data.List, err = s.outbox.List(ctx, data.Filter, admin.PageRequest{After: q.Get("after"), Limit: eventsPerPage, OldestFirst: data.OldestFirst})
	var paramErr *admin.ParamError
	switch {
	case errors.As(err, &paramErr):
		data.Problem = err.Error()
	case err != nil && ctx.Err() != nil:
		data.Problem = "This search takes too long, because it reads all PUBLISHED events. Choose other statuses, or a time, such as since 1h."
	case err != nil:
		return nil, err
	}
	return data, nil
}

// findEvent redirects to the view of the event whose id the user has entered. That view checks the id.
func (s *server) findEvent(w http.ResponseWriter, r *http.Request) {
	redirect(w, r, outboxURL(s.name)+"events/"+url.PathEscape(strings.TrimSpace(r.URL.Query().Get("id"))))
}
