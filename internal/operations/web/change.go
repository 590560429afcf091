package web

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// changeData is the data of the page change.html, which asks for a reason before events are redelivered or discarded.
type changeData struct {
	Action  string // redeliver or discard
	Fields  []hiddenField
	Preview *admin.Preview
	HasIDs  bool // whether the form contains the ids of the events, so that exactly these are changed; otherwise it contains a filter
}

var errNothingChosen = &pageError{http.StatusBadRequest, "Choose at least one event first."}

// hiddenField is a field of a form that the browser sends, but does not show.
type hiddenField struct{ Name, Value string }

const (
	// maxResultsShown is the maximum number of unchanged events that the page lists with the reasons.
	maxResultsShown = 20
	// minProgressInterval is the minimum time between two updates of the progress.
	minProgressInterval = 200 * time.Millisecond
	// maxTextLength is the maximum length in bytes of the reason and of the user's name. They must be short, because each changed event
	// stores them.
	maxTextLength = 1000
)

// preview returns the data for a view that describes the chosen events and asks for confirmation. The form in this view contains the ids
// and the statuses of the events, so that only these events are changed, and only if their status is still the same. If there are too many
// ids for a form, it contains a filter instead, which excludes events that are inserted later.
func (s *server) preview(r *http.Request) (any, error) {
	q := r.URL.Query()
	data := &changeData{Action: q.Get("action")}
	filter := readFilter(q)
	if !q.Has("id") && !filter.Empty() {
		var err error
		if filter, err = s.outbox.PinParams(r.Context(), filter); err != nil {
			return nil, err
		}
	}
	selection, err := s.selectEvents(r.Context(), data.Action, q["id"], filter)
	if err != nil {
		return nil, err
	}
	if data.Preview, err = s.outbox.Preview(r.Context(), selection, data.Action == "redeliver", ""); err != nil {
		return nil, err
	}
	fields := filterValues(filter)
	if data.HasIDs = selection.IDs != nil; data.HasIDs {
		fields = url.Values{"id": {joinIDs(selection.IDs)}}
		for _, group := range data.Preview.Groups {
			if !slices.Contains(fields["status"], string(group.Status)) {
				fields.Add("status", string(group.Status))
			}
		}
	}
	fields.Set("action", data.Action)
	fields.Set("count", strconv.FormatInt(data.Preview.Count, 10))
	for name, values := range fields {
		for _, value := range values {
			data.Fields = append(data.Fields, hiddenField{name, value})
		}
	}
	return data, nil
}

// joinIDs returns the ids with spaces between them, for a single field of the form. With a field for each id, the form would be longer, and
// could have more fields than Go accepts.
func joinIDs(ids []uuid.UUID) string {
	texts := make([]string, len(ids))
	for i, id := range ids {
		texts[i] = id.String()
	}
	return strings.Join(texts, " ")
}

// selectEvents returns a selection of the events with the given ids, or if there are none, of all events that match the filter. With ids,
// only the statuses in the filter matter: events with another status are not changed. An element of ids may contain several ids, with
// spaces between them.
func (s *server) selectEvents(
	ctx context.Context, action string, ids []string, filter admin.FilterParams,
) (selection admin.Selection, err error) {
	switch {
	case action != "redeliver" && action != "discard":
		return selection, &pageError{http.StatusBadRequest, "Choose what to do: redeliver or discard."}
	case len(ids) == 0 && filter.Empty():
		return selection, errNothingChosen
	case len(ids) == 0:
		return s.outbox.Select(ctx, filter, action == "redeliver")
	}
	selection.Filter, err = s.outbox.ParseFilter(ctx, admin.FilterParams{Status: filter.Status})
	if err != nil {
		return selection, err
	}
	known := map[uuid.UUID]bool{}
	for _, text := range strings.Fields(strings.Join(ids, " ")) {
		id, err := uuid.Parse(text)
		if err != nil {
			return selection, &pageError{http.StatusBadRequest, "An event's id is a UUID, such as 0191e9a0-0000-7000-8000-000000000001."}
		}
		if !known[id] {
			known[id] = true
			selection.IDs = append(selection.IDs, id)
		}
	}
	if len(known) == 0 {
		return selection, errNothingChosen
	}
	return selection, nil
}

// progress is the data of the templates progress and result. It counts the events that a running redelivery or discard has handled so far.
type progress struct {
	Action    string // redeliver or discard
	Total     int64  // number of events in the preview
	Changed   int64
	Unchanged int64
	Results   []admin.ChangeResult // results of the first unchanged events, with the reasons
	Err       error                // the error that ended the change early, or nil
	Root      string               // URL of the overview, relative to the page
	Missing   int64                // number of events that were not found again, because their status has changed since the preview
}

// Done returns the number of events that have been handled.
func (p *progress) Done() int64 { return p.Changed + p.Unchanged }

// add adds the results of a batch to the progress.
func (p *progress) add(results []admin.ChangeResult) {
	for _, result := range results {
		if result.Changed {
			p.Changed++
			continue
		}
		p.Unchanged++
		if len(p.Results) < maxResultsShown {
			p.Results = append(p.Results, result)
		}
	}
}

// change redelivers or discards the events that the form selects. Meanwhile it sends the page in parts, so that the browser shows the
// progress without JavaScript. If the user closes the page, the remaining events are not changed.
func (s *server) change(w http.ResponseWriter, r *http.Request) {
	form := r.PostForm
	options := admin.ChangeOptions{
		Reason: strings.TrimSpace(form.Get("reason")), OSUser: strings.TrimSpace(form.Get("by")), Queue: strings.TrimSpace(form.Get("queue")),
	}
	p := progress{Action: form.Get("action"), Root: rootURL(r) + outboxURL(s.name)}
	p.Total, _ = strconv.ParseInt(form.Get("count"), 10, 64)
	selection, err := s.selectEvents(r.Context(), p.Action, form["id"], readFilter(form))
	if err == nil && options.Reason == "" {
		err = &pageError{http.StatusBadRequest, "Nothing was changed: give a reason, which is saved with the events."}
	}
	if err == nil && max(len(options.Reason), len(options.OSUser)) > maxTextLength {
		err = &pageError{http.StatusBadRequest, "Nothing was changed: the reason and your name must be shorter, because each event stores them."}
	}
	if err == nil {
		options.Rate, err = parseRate(form.Get("rate"))
	}
	if err != nil {
		s.renderError(w, r, err)
		return
	}

	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("X-Accel-Buffering", "no") // nginx would otherwise collect the response before it sends it on
	controller := http.NewResponseController(w)
	sendPart := func(name string, data any) {
		if err := templates["change"].ExecuteTemplate(w, name, data); err == nil {
			_ = controller.Flush()
		}
	}
	sendPart("begin", s.newLayoutData(r, "change", &p))
	apply := s.outbox.Discard
	if p.Action == "redeliver" {
		apply = s.outbox.Redeliver
	}
	var progressSentAt time.Time
	p.Err = apply(r.Context(), selection, options, func(results []admin.ChangeResult) {
		p.add(results)
		if time.Since(progressSentAt) >= minProgressInterval {
			progressSentAt = time.Now()
			sendPart("progress", &p)
		}
	})
	if p.Err == nil {
		p.Missing = max(p.Total-p.Done(), 0)
	}
	s.opts.Logger.Info("events changed through the operations page", "action", p.Action, "events", p.Changed, "refused", p.Unchanged,
		"by", options.OSUser, "reason", options.Reason)
	sendPart("result", &p)
	sendPart("foot", s.newLayoutData(r, "change", nil))
}

// parseRate parses a number of events per second. An empty text means no limit.
func parseRate(text string) (float64, error) {
	if text == "" {
		return 0, nil
	}
	rate, err := strconv.ParseFloat(text, 64)
	if err != nil || !(rate > 0 && rate <= 1e6) {
		return 0, &pageError{http.StatusBadRequest, "Nothing was changed: the rate must be a number of events per second, such as 100."}
	}
	return rate, nil
}
