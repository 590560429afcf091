// Package api implements the HTTP API for operators, which lists, shows, redelivers and discards events. This package checks the access and
// converts requests and responses from and to JSON. Package admin reads and changes the events.
//
// There are two tokens: operators may read and change events with theirs, and viewers may only read. If no token for operators is set,
// events can't be changed. If no token is set at all, events can be read only on a loopback address.
package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/internal/escape"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/operations/limit"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Options are the options of New.
type Options struct {
	DB            sql.Database // must be a connection pool, because several requests use it at the same time
	Schema        string
	OperatorToken string // for reading and changing events; if empty, nobody can change events
	ViewerToken   string // only for reading events; if both tokens are empty, reading requires Loopback
	Loopback      bool   // whether the server listens on a loopback address
	// ReadTimeout is the timeout of requests that only read, including the wait for their turn. Requests that change events wait as long for
	// their turn, but then have no timeout, because a redelivery with a maximum rate can take hours. They end when the client disconnects.
	ReadTimeout time.Duration
	Logger      *slog.Logger

	Outboxes *admin.Directory // replaces DB and Schema if the relay has many outboxes; otherwise nil
}

type server struct {
	opts   Options
	outbox *admin.Outbox
	turns  limit.OperatorTurns // shared by all outboxes
}

// maxBodySize is the maximum size of a request's body in bytes. There is room for more than ten thousand ids.
const maxBodySize = 1 << 20

// New returns the handler for all paths below /api/.
func New(opts Options) http.Handler {
	s := &server{opts: opts, turns: limit.NewOperatorTurns()}
	if opts.Outboxes == nil {
		s.outbox = admin.New(opts.DB, opts.Schema)
	}
	return s.requireAccess(http.HandlerFunc(s.serve))
}

// routes returns the handler of the endpoints for s.outbox.
func (s *server) routes() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /api/status", s.readHandler(s.turns.Status, s.status))
	mux.Handle("GET /api/events", s.readHandler(s.turns.Reads, s.list))
	mux.Handle("GET /api/held", s.readHandler(s.turns.Reads, s.listHeld))
	mux.Handle("GET /api/events/{id}", s.readHandler(s.turns.Reads, s.show))
	mux.Handle("POST /api/redeliver", s.changeHandler(s.turns.Changes, s.change("redeliver")))
	mux.Handle("POST /api/discard", s.changeHandler(s.turns.Changes, s.change("discard")))
	mux.Handle("POST /api/pause", s.changeHandler(s.turns.Pauses, s.changePause("pause")))
	mux.Handle("POST /api/resume", s.changeHandler(s.turns.Pauses, s.changePause("resume")))
	mux.HandleFunc("/api/", func(w http.ResponseWriter, _ *http.Request) {
		writeError(w, &httpError{http.StatusNotFound, "unknown path or method; there is GET /api/status, /api/events, /api/events/ID and /api/held, " +
			"and POST /api/redeliver, /api/discard, /api/pause and /api/resume"})
	})
	return mux
}

// httpError is an error with its HTTP status code.
type httpError struct {
	code int
	text string
}

func (e *httpError) Error() string { return e.text }

// NewError returns an error with an HTTP status code.
func NewError(code int, text string) error { return &httpError{code, text} }

func badRequest(text string) error { return &httpError{http.StatusBadRequest, text} }

// endpoint handles a request, and returns the response, which is then converted to JSON.
type endpoint func(r *http.Request) (any, error)

// readHandler returns the HTTP handler for an endpoint that only reads events. Each request waits for one of turns.
func (s *server) readHandler(turns limit.Turns, f endpoint) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), s.opts.ReadTimeout)
		defer cancel()
		release, err := turns.Take(ctx, s.opts.ReadTimeout)
		if err != nil {
			writeError(w, err)
			return
		}
		defer release()
		serveJSON(w, r.WithContext(ctx), f)
	})
}

// changeHandler returns the HTTP handler for an endpoint that changes events or pauses. Each request waits for one of turns.
func (s *server) changeHandler(turns limit.Turns, f endpoint) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := s.checkChangeAllowed(r); err != nil {
			writeError(w, err)
			return
		}
		release, err := turns.Take(r.Context(), s.opts.ReadTimeout)
		if err != nil {
			writeError(w, err)
			return
		}
		defer release()
		limit.RemoveAnswerTimeout(w)
		r.Body = http.MaxBytesReader(w, r.Body, maxBodySize)
		serveJSON(w, r, f)
	})
}

func serveJSON(w http.ResponseWriter, r *http.Request, f endpoint) {
	value, err := f(r)
	if err != nil {
		writeError(w, err)
		return
	}
	writeJSON(w, http.StatusOK, value)
}

// StatusCode returns the HTTP status code for err. If err has none of the types below, it comes from the database or is limit.ErrBusy,
// and the status code is 503 (Service Unavailable).
func StatusCode(err error) int {
	if httpErr, ok := errors.AsType[*httpError](err); ok {
		return httpErr.code
	} else if _, ok := errors.AsType[*admin.NotFoundError](err); ok {
		return http.StatusNotFound
	} else if _, ok := errors.AsType[*admin.ParamError](err); ok {
		return http.StatusBadRequest
	}
	return http.StatusServiceUnavailable
}

// writeError sends err as JSON.
func writeError(w http.ResponseWriter, err error) {
	writeJSON(w, StatusCode(err), map[string]string{"error": err.Error()})
}

func writeJSON(w http.ResponseWriter, code int, value any) {
	var body bytes.Buffer
	encoder := json.NewEncoder(&body)
	encoder.SetEscapeHTML(false) // it would make a payload up to six times as large; the headers below keep browsers from reading it as HTML
	if err := encoder.Encode(value); err != nil {
		code = http.StatusInternalServerError
		body.WriteString(`{"error": "the answer can't be converted to JSON"}` + "\n")
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(code)
	_, _ = body.WriteTo(escape.Writer{Out: w})
}

func (s *server) status(r *http.Request) (any, error) {
	return doctor.ReadStatus(r.Context(), s.opts.DB, s.opts.Schema, s.outbox.Name)
}

func (s *server) show(r *http.Request) (any, error) {
	id, err := uuid.Parse(r.PathValue("id"))
	if err != nil {
		return nil, badRequest("the event's id must be a UUID")
	}
	return s.outbox.Show(r.Context(), id, admin.MaxServedPayload)
}
