package web

import (
	"net/http"
	"slices"
	"strings"

	"github.com/gorilla/securecookie"

	"github.com/outbox-relay/outbox-relay/internal/operations/api"
)

// Role determines what a user of the page may do.
type Role string

const (
	nobody   Role = ""         // may only sign in
	viewer   Role = "viewer"   // may read events
	operator Role = "operator" // may read and change events
)

const (
	// sessionSeconds is the time after which a user has to sign in again.
	sessionSeconds = 12 * 60 * 60
	cookieName     = "outbox-relay-session"
)

// session contains the role of a user. The relay does not store sessions, so that a proxy may send each request to another relay with the
// same tokens. Instead, the browser stores csrfToken in a cookie, which is signed with the role's token. So a session also ends when the
// token changes.
type session struct {
	role      Role
	csrfToken string // each form contains this text, which other sites can't know; empty if the user has not signed in
}

// login is a role for which the relay has a token.
type login struct {
	role  Role
	token string
}

// logins returns the roles with which users can sign in, the operator first.
func (s *server) logins() []login {
	all := []login{{operator, s.opts.OperatorToken}, {viewer, s.opts.ViewerToken}}
	return slices.DeleteFunc(all, func(l login) bool { return l.token == "" })
}

// signer returns the object that signs the cookies of the role, and checks their signature and age.
func (l login) signer() *securecookie.SecureCookie {
	return securecookie.New([]byte(l.token), nil).MaxAge(sessionSeconds)
}

// setCookie stores the cookie of a session in the browser for maxAge seconds, or deletes it if maxAge is negative. The cookie has no Path
// attribute, so the browser sends it only to URLs in the same folder as that of the request. This also works if a proxy adds a prefix to
// the path of the page. The relay itself does not use TLS, but the browser may connect to a proxy that does.
func setCookie(w http.ResponseWriter, r *http.Request, value string, maxAge int) {
	isTLS := strings.EqualFold(r.Header.Get("X-Forwarded-Proto"), "https")
	http.SetCookie(w, &http.Cookie{ //nolint:gosec // Secure is set whenever the browser uses TLS
		Name: cookieName, Value: value, MaxAge: maxAge, HttpOnly: true, SameSite: http.SameSiteStrictMode, Secure: isTLS,
	})
}

// readSession returns the session of the user who sent the request. The role of a user who has not signed in is nobody. But if the relay
// has no tokens, users on the same machine are viewers.
func (s *server) readSession(r *http.Request) session {
	if !s.tokens.AreSet() && s.opts.Loopback && api.IsLoopback(r.Host) && !api.IsProxied(r) {
		return session{role: viewer}
	}
	for _, cookie := range r.CookiesNamed(cookieName) {
		for _, l := range s.logins() {
			var csrfToken string
			if l.signer().Decode(string(l.role), cookie.Value, &csrfToken) == nil {
				return session{l.role, csrfToken}
			}
		}
	}
	return session{}
}
