package api

import (
	"fmt"
	"net/http"
	"net/url"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
)

// serve passes a request to the endpoints of the outbox that its parameter "outbox" names.
func (s *server) serve(w http.ResponseWriter, r *http.Request) {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		writeError(w, badRequest("the parameters in the URL are damaged: "+err.Error()))
		return
	}
	if s.opts.Outboxes != nil && !q.Has("outbox") && r.Method == http.MethodGet && r.URL.Path == "/api/status" {
		s.readHandler(s.turns.Status, s.listOutboxes).ServeHTTP(w, r)
		return
	}
	chosen, err := s.chooseOutbox(q["outbox"])
	if err != nil {
		writeError(w, err)
		return
	}
	chosen.routes().ServeHTTP(w, r)
}

// listOutboxes returns a summary of each outbox, the worst first.
func (s *server) listOutboxes(r *http.Request) (any, error) {
	return map[string]any{"outboxes": doctor.Summarize(s.opts.Outboxes.Read(r.Context()))}, nil
}

// chooseOutbox returns the server for one request. names contains the values of the parameter "outbox".
func (s *server) chooseOutbox(names []string) (*server, error) {
	if s.opts.Outboxes == nil {
		if len(names) > 1 || len(names) == 1 && names[0] != s.opts.Schema {
			return nil, &httpError{http.StatusNotFound, fmt.Sprintf("this relay has only the outbox %q", s.opts.Schema)}
		}
		return s, nil
	}
	if len(names) != 1 {
		return nil, badRequest("this relay has many outboxes: name one with ?outbox=NAME in the URL; GET /api/status lists them")
	}
	o, ok := s.opts.Outboxes.Find(names[0])
	if !ok {
		return nil, &httpError{http.StatusNotFound, fmt.Sprintf("there is no outbox %.130q; GET /api/status lists them", names[0])}
	}
	if o.DB == nil {
		return nil, &httpError{http.StatusServiceUnavailable, "the outbox is not served: " + o.DatabaseProblem}
	}
	chosen := &server{opts: s.opts, turns: s.turns}
	chosen.opts.DB, chosen.opts.Schema, chosen.opts.Logger = o.DB, o.Schema, s.opts.Logger.With("outbox", o.Name)
	chosen.outbox = admin.New(o.DB, o.Schema)
	chosen.outbox.Name = o.Name
	return chosen, nil
}
