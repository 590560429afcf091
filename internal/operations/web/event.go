package web

import (
	"net/http"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/api"
)

// step is an entry in the timeline that the view shows.
type step struct {
	At   time.Time
	Kind string // the CSS class: done, failure, person, future, or empty
	What string // says what happened, such as "claimed by a relay"
	Text string // more about it, such as the error or the operator's reason
	Wait string // the time since the previous step, such as "12ms later"
}

// event returns the data for the view of one event.
func (s *server) event(r *http.Request) (any, error) {
	id, err := uuid.Parse(r.PathValue("id"))
	if err != nil {
		return nil, api.NewError(http.StatusBadRequest, "An event's id is a UUID, such as 0191e9a0-0000-7000-8000-000000000001.")
	}
	return s.outbox.Show(r.Context(), id, admin.MaxServedPayload)
}

// newSteps returns the steps of the event, from its insert to the next attempt, if there will be one.
func newSteps(d *admin.Detail) []step {
	steps := []step{{At: d.CreatedAt, What: "inserted"}}
	add := func(at *time.Time, kind, what, text string) {
		if at != nil {
			steps = append(steps, step{At: *at, Kind: kind, What: what, Text: text})
		}
	}
	// The step "due" is left out if it would follow a redelivery at once.
	madeEventDue := func(e admin.TimelineEntry) bool { return d.DueAt.Sub(e.At).Abs() < time.Second }
	if d.DueAt != nil && d.DueAt.Before(d.Now) && !slices.ContainsFunc(d.Timeline, madeEventDue) {
		add(d.DueAt, "", "due", "")
	}
	add(d.HeldAt, "", "waits for an earlier event with the same ordering key", "")
	for i := range d.Timeline {
		e := &d.Timeline[i]
		kind := "failure"
		if e.By != "" {
			kind = "person"
		}
		what := e.Describe()
		if e.Relay != "" {
			what += ", relay " + e.Relay
		}
		add(&e.At, kind, what, e.Text)
	}
	foundBy := ""
	if d.Delay != nil {
		foundBy = "found by " + d.Delay.FoundBy
	}
	add(d.ClaimedAt, "", "claimed by a relay", foundBy)
	if d.FirstPublished != nil && (d.PublishedAt == nil || !d.FirstPublished.Equal(*d.PublishedAt)) {
		add(d.FirstPublished, "done", "published for the first time", "")
	}
	add(d.PublishedAt, "done", "published: RabbitMQ has confirmed it", "")
	slices.SortStableFunc(steps, func(a, b step) int { return a.At.Compare(b.At) })
	for i := 1; i < len(steps); i++ {
		steps[i].Wait = admin.ToRoundedDuration(steps[i].At.Sub(steps[i-1].At).Seconds()).String() + " later"
	}
	if (d.Status == event.Pending || d.Status == event.Failed) && d.AvailableAt != nil && d.AvailableAt.After(d.Now) {
		wait := "in " + admin.FormatDuration(d.AvailableAt.Sub(d.Now))
		steps = append(steps, step{At: *d.AvailableAt, Kind: "future", What: "next attempt", Wait: wait})
	}
	return steps
}
