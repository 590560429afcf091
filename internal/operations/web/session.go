package web

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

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
	// sessionLifetime is the time after which a user has to sign in again.
	sessionLifetime = 12 * time.Hour
	cookieName      = "outbox-relay-session"
)

// session contains the role of a user. The relay does not store sessions, so that a proxy may send each request to another relay with the
// same tokens. Instead, the browser stores a cookie with the role, the time when the session ends, and a random text. The cookie is signed
// with a key that is derived from the role's token. So a session also ends when the token changes.
type session struct {
	role      Role
	csrfToken string // each form contains this text, which other sites can't know; empty if the user has not signed in
}

// token returns the token with which users of a role sign in.
func (s *server) token(role Role) string {
	switch role {
	case operator:
		return s.opts.OperatorToken
	case viewer:
		return s.opts.ViewerToken
	}
	return ""
}

// sign returns a signature of text with a key that is derived from the role's token. The key also depends on purpose, so that a signature
// for one purpose is invalid for another.
func (s *server) sign(role Role, purpose, text string) string {
	key := hmac.New(sha256.New, []byte(s.token(role)))
	key.Write([]byte("outbox-relay " + purpose))
	signature := hmac.New(sha256.New, key.Sum(nil))
	signature.Write([]byte(text))
	return hex.EncodeToString(signature.Sum(nil))
}

// newSession returns the value of the cookie for a new session.
func (s *server) newSession(role Role) string {
	claims := fmt.Sprintf("%s.%d.%s", role, time.Now().Add(sessionLifetime).Unix(), rand.Text())
	return claims + "." + s.sign(role, "session", claims)
}

// setCookie stores the cookie of a session in the browser, or deletes it if value is empty. The cookie has no Path attribute, so the
// browser sends it only to URLs in the same folder as that of the request. This also works if a proxy adds a prefix to the path of the
// page.
func setCookie(w http.ResponseWriter, r *http.Request, value string) {
	maxAge := int(sessionLifetime.Seconds())
	if value == "" {
		maxAge = -1
	}
	http.SetCookie(w, &http.Cookie{ //nolint:gosec // Secure is set whenever the browser uses TLS
		Name: cookieName, Value: value, MaxAge: maxAge, HttpOnly: true, SameSite: http.SameSiteStrictMode, Secure: isTLS(r),
	})
}

// isTLS reports whether the browser's connection is encrypted. The relay itself does not use TLS, but the browser may connect to a proxy
// that does.
func isTLS(r *http.Request) bool {
	return r.TLS != nil || strings.EqualFold(r.Header.Get("X-Forwarded-Proto"), "https")
}

// readSession returns the session of the user who sent the request. The role of a user who has not signed in is nobody. But if the relay
// has no tokens, users on the same machine are viewers.
func (s *server) readSession(r *http.Request) session {
	if !s.hasTokens() {
		if s.opts.Loopback && api.IsLoopback(r.Host) && !api.IsProxied(r) {
			return session{role: viewer}
		}
		return session{}
	}
	for _, cookie := range r.CookiesNamed(cookieName) {
		if role := s.verifyCookie(cookie.Value); role != nobody {
			return session{role, s.sign(role, "form", cookie.Value)}
		}
	}
	return session{}
}

// verifyCookie returns the role in the value of a session's cookie, or nobody if the signature is wrong or the session has ended.
func (s *server) verifyCookie(value string) Role {
	dot := strings.LastIndexByte(value, '.')
	if dot < 0 {
		return nobody
	}
	claims, signature := value[:dot], value[dot+1:]
	parts := strings.Split(claims, ".")
	if len(parts) != 3 {
		return nobody
	}
	role := Role(parts[0])
	if s.token(role) == "" || !hmac.Equal([]byte(signature), []byte(s.sign(role, "session", claims))) {
		return nobody
	}
	if end, err := strconv.ParseInt(parts[1], 10, 64); err != nil || time.Now().Unix() >= end {
		return nobody
	}
	return role
}

// hasTokens reports whether the relay has a token, so that users have to sign in.
func (s *server) hasTokens() bool { return s.opts.OperatorToken != "" || s.opts.ViewerToken != "" }
