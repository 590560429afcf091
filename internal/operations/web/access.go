package web

import (
	"crypto/rand"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/operations/api"
)

// wrongTokenDelay is the time that signIn waits before it answers that a token is wrong. It slows down attempts to guess the token.
const wrongTokenDelay = time.Second

// contentSecurityPolicy makes browsers use only scripts, styles and images that the relay serves as files. If an event's data ever got into
// the page without escaping, the browser would not run a script in it.
const contentSecurityPolicy = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; " +
	"frame-ancestors 'none'; base-uri 'none'"

// protect returns a handler that sets security headers, and rejects requests that come from other sites or have an invalid URL. It passes
// all other requests to next.
func (s *server) protect(next http.Handler) http.Handler {
	crossOrigin := http.NewCrossOriginProtection()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "same-origin") // with no-referrer, browsers would send forms with "Origin: null", as if from another site
		h.Set("Cache-Control", "no-store")
		if !s.tokens.AreSet() && s.opts.Loopback && !api.IsLoopback(r.Host) {
			s.renderError(w, r, api.NewError(http.StatusMisdirectedRequest, "Without a token this page answers only if the address names this "+
				"machine, such as localhost. To open it from elsewhere, start the relay with --api-token."))
			return
		}
		if err := crossOrigin.Check(r); err != nil {
			s.renderError(w, r, api.NewError(http.StatusForbidden, "Another site has sent this request, so nothing was changed. If you use a proxy, "+
				"it must pass on the Host header."))
			return
		}
		// Request.URL.Query omits parameters that it can't parse. Without them, a filter would match more events than the user meant.
		if query, err := url.ParseQuery(r.URL.RawQuery); err != nil || !isValidText(query) {
			r.URL.RawQuery = ""
			s.renderError(w, r, api.NewError(http.StatusBadRequest, "This URL is incomplete or damaged: in its parameters, % must be written as "+
				"%25, and ; as %3B."))
			return
		}
		r.Body = http.MaxBytesReader(w, r.Body, maxBodySize)
		next.ServeHTTP(w, r)
	})
}

// isValidText reports whether PostgreSQL can store all values as text.
func isValidText(values url.Values) bool {
	for _, list := range values {
		for _, value := range list {
			if !utf8.ValidString(value) || strings.Contains(value, "\x00") {
				return false
			}
		}
	}
	return true
}

// signInData is the data of the sign-in template.
type signInData struct {
	Next  string // the view to show after the sign-in, as a URL relative to /ui/
	Wrong bool   // whether the last token was wrong
}

// showSignIn shows the form to sign in. If the relay has no tokens, it shows how to set one.
func (s *server) showSignIn(w http.ResponseWriter, r *http.Request) {
	s.render(w, r, http.StatusOK, "sign-in", signInData{Next: safeTarget(r.URL.Query().Get("next"))})
}

// signIn sets the cookie of a new session if the token in the form is right.
func (s *server) signIn(w http.ResponseWriter, r *http.Request) {
	token, next := strings.TrimSpace(r.PostFormValue("token")), safeTarget(r.PostFormValue("next"))
	for _, l := range s.logins() {
		if api.TokensEqual(token, l.token) {
			cookie, _ := l.signer().Encode(string(l.role), rand.Text()) // it fails only without a key, or for a long value
			setCookie(w, r, cookie, sessionSeconds)
			redirect(w, r, next)
			return
		}
	}
	s.tokens.LogWrong(r)
	chans.Sleep(r.Context(), wrongTokenDelay, nil)
	s.render(w, r, http.StatusForbidden, "sign-in", signInData{Next: next, Wrong: true})
}

// signOut deletes the cookie of the session from the browser. A copy of it stays valid, because relays do not store sessions.
func (s *server) signOut(w http.ResponseWriter, r *http.Request) {
	setCookie(w, r, "", -1)
	redirect(w, r, "sign-in")
}

// viewPath matches the path of a view relative to /ui/, such as events/ID. It does not match URLs of other sites.
var viewPath = regexp.MustCompile(`^(outboxes/[^/]+/)?[a-z]*(/[0-9a-f-]+)?$`)

// safeTarget returns target if it is the URL of a view relative to /ui/. Otherwise it returns "", the URL of the overview, so that a link
// to the sign-in can't lead to another site.
func safeTarget(target string) string {
	u, err := url.Parse(target)
	if err != nil || u.Scheme != "" || u.Host != "" || u.User != nil || !viewPath.MatchString(u.EscapedPath()) {
		return ""
	}
	if query := u.Query().Encode(); query != "" {
		return u.EscapedPath() + "?" + query
	}
	return u.EscapedPath()
}

// rootURL returns the URL of /ui/ relative to the URL of the request, such as "../". Relative links also work behind a proxy that adds a
// prefix to the path.
func rootURL(r *http.Request) string {
	path, isBelow := strings.CutPrefix(r.URL.EscapedPath(), "/ui/")
	if !isBelow {
		return "ui/"
	}
	if up := strings.Count(path, "/"); up > 0 {
		return strings.Repeat("../", up)
	}
	return "./"
}

// viewURL returns the URL of the request, relative to /ui/.
func viewURL(r *http.Request) string {
	return strings.TrimPrefix(r.URL.EscapedPath(), "/ui/") + "?" + r.URL.RawQuery
}

// redirect sends the browser to target, a URL relative to /ui/. http.Redirect would make the URL absolute, so that it would not work behind
// a proxy that adds a prefix to the path.
func redirect(w http.ResponseWriter, r *http.Request, target string) {
	w.Header().Set("Location", rootURL(r)+target)
	w.WriteHeader(http.StatusSeeOther)
}
