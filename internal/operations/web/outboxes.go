package web

import (
	"net/http"
	"net/url"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/api"
	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// outboxPrefix is the pattern of the path below which each of many outboxes has its views.
const outboxPrefix = "/ui/outboxes/{outbox}/"

// outboxURL returns the URL of an outbox's overview, relative to /ui/. name is empty if the relay has only one outbox.
func outboxURL(name string) string {
	if name == "" {
		return ""
	}
	return "outboxes/" + url.PathEscape(name) + "/"
}

// outboxesData is the data of the list of outboxes.
type outboxesData struct {
	Outboxes     []doctor.Summary // the worst first
	WithProblems int
}

// outboxes returns the data for the list of outboxes.
func (s *server) outboxes(r *http.Request) (any, error) {
	data := &outboxesData{Outboxes: doctor.Summarize(s.opts.Outboxes.Read(r.Context()))}
	for _, o := range data.Outboxes {
		if o.State != setup.OK {
			data.WithProblems++
		}
	}
	return data, nil
}

// serveOutbox passes a request to the views of the outbox in its path. It creates the handlers for each request, because outboxes come
// and go.
func (s *server) serveOutbox(w http.ResponseWriter, r *http.Request) {
	o, ok := s.opts.Outboxes.Find(r.PathValue("outbox"))
	if !ok {
		s.renderError(w, r, api.NewError(http.StatusNotFound, "This relay has no such outbox."))
		return
	}
	if o.DB == nil {
		s.renderError(w, r, api.NewError(http.StatusServiceUnavailable, "The outbox is not served: "+o.DatabaseProblem))
		return
	}
	outbox := admin.New(o.DB, o.Schema)
	outbox.Name = o.Name
	chosen := &server{opts: s.opts, name: o.Name, outbox: outbox, overviewReads: s.overviewReads, turns: s.turns, tokens: s.tokens}
	chosen.opts.DB, chosen.opts.Schema, chosen.opts.Logger = o.DB, o.Schema, s.opts.Logger.With("outbox", o.Name)
	mux := http.NewServeMux()
	chosen.handleViews(mux, outboxPrefix)
	mux.HandleFunc("/", chosen.renderNotFound)
	mux.ServeHTTP(w, r)
}
