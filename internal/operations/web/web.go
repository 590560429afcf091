// Package web implements the operations page. There, operators look for late and failed events, and redeliver or discard them. This package
// checks the access, handles forms and renders HTML. Packages admin, scanner and doctor read the data and change events.
//
// The page consists of views, such as the overview and the list of events. Each works without JavaScript. The links are relative, so that a
// proxy may serve the page below any path.
package web

import (
	"bytes"
	"context"
	"embed"
	"errors"
	"html/template"
	"net/http"
	"net/url"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/singleflight"

	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/escape"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/api"
	"github.com/outbox-relay/outbox-relay/internal/operations/limit"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// Options are the options of New. The overview and a search for events get a third of ReadTimeout, because the page then says what to do.
type Options struct {
	api.Options
	// FindConnectionProblems returns the current problems of the relay's connections to PostgreSQL and RabbitMQ. It must be safe for
	// concurrent use. outbox is the name of one of many outboxes, or empty.
	FindConnectionProblems func(outbox string) []setup.Finding
}

type server struct {
	opts          Options
	outbox        *admin.Outbox       // nil in the server that lists many outboxes
	name          string              // of the outbox, if it is one of many
	overviewReads *singleflight.Group // lets requests for the overview share the result if they arrive at the same time
	turns         limit.OperatorTurns // shared by all outboxes
	tokens        *api.Tokens         // shared by all outboxes
}

const (
	// timeoutMessage is what the page says if PostgreSQL does not answer before the timeout.
	timeoutMessage = "PostgreSQL did not answer in time. Perhaps a migration locks the table, or slow searches use all connections of this page."
	// maxBodySize is the maximum size of a form in bytes. There is room for more than ten thousand ids.
	maxBodySize = 1 << 20
	// maxSignInSize is the maximum size in bytes of the forms to sign in and out. It is small because their requests wait for no turn.
	maxSignInSize = 8 << 10
)

//go:embed static
var staticFiles embed.FS

//go:embed templates
var templateFiles embed.FS

// templates contains the HTML template of each view. The key is the name of the view.
var templates = parseTemplates("audit", "change", "error", "event", "events", "failures", "held", "outboxes", "overview", "pauses", "sign-in", "warning")

func parseTemplates(names ...string) map[string]*template.Template {
	layout := template.Must(template.New("layout.html").Funcs(functions).ParseFS(templateFiles, "templates/layout.html", "templates/chart.html"))
	all := map[string]*template.Template{}
	for _, name := range names {
		all[name] = template.Must(template.Must(layout.Clone()).ParseFS(templateFiles, "templates/"+name+".html"))
	}
	return all
}

// New returns the handler for the path / and for all paths below /ui/.
func New(opts Options) http.Handler {
	s := &server{
		opts: opts, overviewReads: new(singleflight.Group), turns: limit.NewOperatorTurns(),
		tokens: &api.Tokens{Operator: opts.OperatorToken, Viewer: opts.ViewerToken, Place: "operations page", Logger: opts.Logger},
	}
	mux := http.NewServeMux()
	redirectToPage := func(w http.ResponseWriter, r *http.Request) { redirect(w, r, "") }
	mux.HandleFunc("GET /{$}", redirectToPage)
	mux.HandleFunc("GET /ui", redirectToPage)
	mux.HandleFunc("GET /ui/sign-in", s.showSignIn)
	mux.Handle("POST /ui/sign-in", http.MaxBytesHandler(http.HandlerFunc(s.signIn), maxSignInSize))
	mux.Handle("POST /ui/sign-out", http.MaxBytesHandler(s.requireRole(viewer, s.formHandler(s.signOut)), maxSignInSize))
	if opts.Outboxes != nil {
		mux.Handle("GET /ui/{$}", s.viewHandler("outboxes", s.turns.Status, s.outboxes))
		mux.Handle(outboxPrefix, s.requireRole(viewer, s.serveOutbox))
		mux.HandleFunc("GET /ui/outboxes/{outbox}", func(w http.ResponseWriter, r *http.Request) { redirect(w, r, outboxURL(r.PathValue("outbox"))) })
	} else {
		s.outbox = admin.New(opts.DB, opts.Schema)
		s.handleViews(mux, "/ui/")
	}
	mux.Handle("GET /ui/static/", http.StripPrefix("/ui/", http.FileServerFS(staticFiles)))
	mux.HandleFunc("/", s.renderNotFound)
	return s.protect(mux)
}

// handleViews adds the views and forms of s.outbox to mux, below the path prefix.
func (s *server) handleViews(mux *http.ServeMux, prefix string) {
	get, post := "GET "+prefix, "POST "+prefix
	mux.Handle(get+"{$}", s.viewHandler("overview", s.turns.Status, s.overview))
	mux.Handle(get+"events", s.viewHandler("events", s.turns.Reads, s.events))
	mux.Handle(get+"events/{id}", s.viewHandler("event", s.turns.Reads, s.event))
	mux.Handle(get+"find", s.requireRole(viewer, s.findEvent))
	mux.Handle(get+"failures", s.viewHandler("failures", s.turns.Reads, s.failures))
	mux.Handle(get+"audit", s.viewHandler("audit", s.turns.Reads, s.audit))
	mux.Handle(get+"held", s.viewHandler("held", s.turns.Reads, s.held))
	mux.Handle(get+"pauses", s.viewHandler("pauses", s.turns.Reads, s.pauses))
	mux.Handle(post+"pause", s.changeHandler(s.turns.Pauses, s.pauseHandler("pause")))
	mux.Handle(post+"resume", s.changeHandler(s.turns.Pauses, s.pauseHandler("resume")))
	mux.Handle(get+"change", s.requireRole(operator, s.viewHandler("change", s.turns.Reads, s.preview).ServeHTTP))
	mux.Handle(post+"change", s.changeHandler(s.turns.Changes, s.change))
}

func (s *server) renderNotFound(w http.ResponseWriter, r *http.Request) {
	s.renderError(w, r, api.NewError(http.StatusNotFound, "There is no such page."))
}

// viewHandler returns the handler of a view. Each request waits for one of turns. load returns the data for the view's template.
func (s *server) viewHandler(name string, turns limit.Turns, load func(r *http.Request) (any, error)) http.Handler {
	return s.requireRole(viewer, func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), s.opts.ReadTimeout)
		defer cancel()
		release, err := turns.Take(ctx, s.opts.ReadTimeout)
		if err != nil {
			s.renderError(w, r, err)
			return
		}
		defer release()
		data, err := load(r.WithContext(ctx))
		if err != nil {
			s.renderError(w, r, err)
			return
		}
		s.render(w, r, http.StatusOK, name, data)
	})
}

// changeHandler returns the handler of a form that only operators may send. Each request waits for one of turns.
func (s *server) changeHandler(turns limit.Turns, handle http.HandlerFunc) http.Handler {
	return s.requireRole(operator, func(w http.ResponseWriter, r *http.Request) {
		release, err := turns.Take(r.Context(), s.opts.ReadTimeout)
		if err != nil {
			s.renderError(w, r, err)
			return
		}
		defer release()
		limit.RemoveAnswerTimeout(w)
		s.formHandler(handle)(w, r)
	})
}

// formHandler returns a handler that calls handle if the form contains the secret of the user's session, which other sites do not know.
func (s *server) formHandler(handle http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := r.ParseForm(); err != nil {
			s.renderError(w, r, api.NewError(http.StatusBadRequest, "The form can't be read: "+err.Error()))
			return
		}
		if !isValidText(r.PostForm) {
			s.renderError(w, r, api.NewError(http.StatusBadRequest, "Nothing was changed: the form contains characters that are not UTF-8."))
			return
		}
		if !api.TokensEqual(r.PostForm.Get("csrf"), s.readSession(r).csrfToken) {
			s.renderError(w, r, api.NewError(http.StatusForbidden, "Nothing was changed, because this form belongs to an earlier sign-in. Go back, "+
				"reload the page, and try again."))
			return
		}
		handle(w, r)
	}
}

// requireRole returns a handler that calls handle if the user has at least the role minRole.
func (s *server) requireRole(minRole Role, handle http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch role := s.readSession(r).role; {
		case role == nobody:
			target := ""
			if r.Method == http.MethodGet {
				target = "?next=" + url.QueryEscape(viewURL(r))
			}
			redirect(w, r, "sign-in"+target)
		case minRole == operator && role != operator:
			s.renderError(w, r, api.NewError(http.StatusForbidden, "Nothing was changed: you may look, but only operators may pause, redeliver or discard "+
				"events. Operators sign in with the relay's --api-token (OUTBOX_API_TOKEN)."))
		default:
			handle(w, r)
		}
	})
}

// layoutData is the data of the layout template, which contains the parts that all views have in common.
type layoutData struct {
	View      string // name of the view
	Home      string // relative URL from the page to /ui/, such as ../
	Root      string // relative URL from the page to the overview of its outbox
	Outbox    string // name of the outbox, if it is one of many
	Role      Role   // role of the user
	CSRFToken string // text that each form must contain
	HasTokens bool   // whether users have to sign in
	Schema    string // empty if the view belongs to no outbox
	Database  string // server and name of the database; empty like Schema, and before the sign-in
	Now       time.Time
	Data      any // data of the view
}

// render sends a view as an HTML page.
func (s *server) render(w http.ResponseWriter, r *http.Request, code int, name string, data any) {
	page := s.newLayoutData(r, name, data)
	var b bytes.Buffer
	if err := templates[name].Execute(&b, page); err != nil {
		s.opts.Logger.Error("operations page not rendered", "view", name, "error", err)
		http.Error(w, "The page could not be made; the relay's log says why.", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(code)
	_, _ = b.WriteTo(escape.Writer{Out: w})
}

func (s *server) newLayoutData(r *http.Request, view string, data any) *layoutData {
	user := s.readSession(r)
	page := &layoutData{
		View: view, Home: rootURL(r), Root: rootURL(r) + outboxURL(s.name), Outbox: s.name,
		Role: user.role, CSRFToken: user.csrfToken, HasTokens: s.tokens.AreSet(), Now: time.Now().UTC(), Data: data,
	}
	if s.outbox != nil {
		page.Schema = s.opts.Schema
	}
	if pool, ok := s.opts.DB.(*pgxpool.Pool); ok && s.outbox != nil && user.role != nobody {
		page.Database = connection.NameDatabase(pool.Config().ConnConfig)
	}
	return page
}

// renderError sends a page that describes err.
func (s *server) renderError(w http.ResponseWriter, r *http.Request, err error) {
	text := err.Error()
	if errors.Is(err, context.DeadlineExceeded) {
		text = timeoutMessage + " If you search, choose statuses other than PUBLISHED, or a shorter time."
	}
	s.render(w, r, api.StatusCode(err), "error", text)
}
