package api

import (
	"log/slog"
	"net/http"
	"sync/atomic"

	"github.com/outbox-relay/outbox-relay/internal/throttle"
)

// Tokens checks the tokens that clients send to one part of the HTTP server, and logs wrong ones. Any goroutine may call its methods.
type Tokens struct {
	Operator, Viewer string // each is empty if it is not set
	Place            string // names the part of the server in the log, such as "API"
	Logger           *slog.Logger

	wrongCount atomic.Int64 // number of wrong tokens since the start
	wrongLog   throttle.Throttle
}

// AreSet reports whether the relay has a token.
func (t *Tokens) AreSet() bool { return t.Operator != "" || t.Viewer != "" }

// Accept reports whether the request's Authorization header contains one of the tokens. If it contains another, Accept calls LogWrong.
func (t *Tokens) Accept(r *http.Request) bool {
	if hasToken(r, t.Operator) || hasToken(r, t.Viewer) {
		return true
	}
	if t.AreSet() && r.Header.Get("Authorization") != "" {
		t.LogWrong(r)
	}
	return false
}

// LogWrong counts a request with a wrong token. It logs the first at once, and then at most one a minute.
func (t *Tokens) LogWrong(r *http.Request) {
	total := t.wrongCount.Add(1)
	if t.wrongLog.Allow() {
		t.Logger.Warn("wrong token", "at", t.Place, "client", r.RemoteAddr, "total", total)
	}
}

// Require returns a handler that passes a request to next if it has one of the tokens, or if none is set.
func (t *Tokens) Require(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if t.AreSet() && !t.Accept(r) {
			w.Header().Set("WWW-Authenticate", "Bearer")
			writeError(w, &httpError{http.StatusUnauthorized, "the request needs the header Authorization: Bearer TOKEN, with the relay's --api-token or --viewer-token"})
			return
		}
		next.ServeHTTP(w, r)
	})
}
