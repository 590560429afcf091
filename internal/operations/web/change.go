package web

import (
	"cmp"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/outbox-relay/outbox-relay/internal/escape"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// changeData is the data of the page change.html, which asks for a reason before events are redelivered or discarded.
type changeData struct {
	Action  string     // redeliver or discard
	Fields  url.Values // the hidden fields of the form
	Preview *admin.Preview
}

// readRequest returns the fields that all forms for changes have.
func readRequest(form url.Values, action string) admin.Request {
	return admin.Request{Action: action, Reason: strings.TrimSpace(form.Get("reason")), By: strings.TrimSpace(form.Get("by"))}
}

// readChange returns the change in a URL or a form. A field "id" may contain several ids with spaces between them, because Go accepts only a
// limited number of fields. With ids, the filter is ignored.
func readChange(form url.Values) *admin.Change {
	change := &admin.Change{Request: readRequest(form, form.Get("action"))}
	if change.IDs = strings.Fields(strings.Join(form["id"], " ")); !form.Has("id") {
		change.IDs, change.Filter = nil, readFilter(form)
	}
	if queue := strings.TrimSpace(form.Get("queue")); queue != "" {
		change.Queue = &queue
	}
	var err error
	if change.Rate, err = strconv.ParseFloat(cmp.Or(form.Get("rate"), "0"), 64); err != nil {
		change.Rate = math.NaN() // Check rejects it
	}
	return change
}

// preview returns the data for a view that describes the chosen events and asks for confirmation. The form in this view contains the ids
// and the statuses of the events, so that only these events are changed, and only if their status is still the same. If there are too many
// ids for a form, it contains a filter instead, which excludes events that are inserted later.
func (s *server) preview(r *http.Request) (any, error) {
	change := readChange(r.URL.Query())
	change.DryRun = true
	preview, err := s.outbox.Preview(r.Context(), change)
	if err != nil {
		return nil, err
	}
	fields := filterValues(preview.Filter)
	if preview.IDs != nil {
		fields = url.Values{"id": {strings.Join(preview.IDs, " ")}}
		for _, group := range preview.Groups {
			if !slices.Contains(fields["status"], string(group.Status)) {
				fields.Add("status", string(group.Status))
			}
		}
	}
	fields.Set("action", change.Action)
	fields.Set("count", strconv.FormatInt(preview.Count, 10))
	return &changeData{Action: change.Action, Fields: fields, Preview: preview}, nil
}

// progress is the data of the templates progress and result.
type progress struct {
	admin.Result
	Action string // redeliver or discard
	Total  int64  // number of events in the preview
	Err    error  // the error that ended the change early, or nil
	Root   string // URL of the overview, relative to the page
}

// change redelivers or discards the events that the form selects. Meanwhile it sends the page in parts, so that the browser shows the
// progress without JavaScript. If the user closes the page, the remaining events are not changed.
func (s *server) change(w http.ResponseWriter, r *http.Request) {
	change := readChange(r.PostForm)
	if err := change.Check(); err != nil {
		s.renderError(w, r, err)
		return
	}
	p := progress{Action: change.Action, Root: rootURL(r) + outboxURL(s.name)}
	p.Total, _ = strconv.ParseInt(r.PostForm.Get("count"), 10, 64)

	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("X-Accel-Buffering", "no") // nginx would otherwise collect the response before it sends it on
	controller := http.NewResponseController(w)
	sendPart := func(name string, data any) {
		if err := templates["change"].ExecuteTemplate(escape.Writer{Out: w}, name, data); err == nil {
			_ = controller.Flush()
		}
	}
	sendPart("begin", s.newLayoutData(r, "change", &p))
	selection := admin.Selection{IDs: change.IDs, Filter: readFilter(r.PostForm), Count: p.Total}
	p.Result, p.Err = s.outbox.Apply(r.Context(), change, selection, func(result admin.Result) {
		p.Result = result
		sendPart("progress", &p)
	})
	s.opts.Logger.Info("events changed through the operations page", "action", p.Action, "events", p.Changed, "refused", p.Unchanged,
		"by", change.By, "reason", change.Reason)
	sendPart("result", &p)
	sendPart("foot", s.newLayoutData(r, "change", nil))
}
