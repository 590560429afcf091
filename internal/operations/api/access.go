package api

import (
	"crypto/sha256"
	"crypto/subtle"
	"mime"
	"net"
	"net/http"
	"net/netip"
	"strings"
)

// requireAccess returns a handler that passes a request to next only if the client may read events.
//
// If a token is set, every request needs one. This includes requests from this machine, because a reverse proxy may have passed them on for
// others. If no token is set, only clients on this machine may read, and the Host header must name a loopback address. Otherwise, a web
// page in a local browser could read events through a domain name that an attacker resolves to 127.0.0.1
// (https://en.wikipedia.org/wiki/DNS_rebinding).
func (s *server) requireAccess(next http.Handler) http.Handler {
	tokens := &Tokens{Operator: s.opts.OperatorToken, Viewer: s.opts.ViewerToken, Place: "API", Logger: s.opts.Logger}
	if tokens.AreSet() {
		return tokens.Require(next)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !s.opts.Loopback || IsProxied(r):
			writeError(w, &httpError{http.StatusForbidden, "other machines can reach this address, so the API is off until the relay has an --api-token (OUTBOX_API_TOKEN)"})
		case !IsLoopback(r.Host):
			writeError(w, &httpError{http.StatusMisdirectedRequest, "the Host header must name the loopback, such as localhost"})
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// IsLocal reports whether a request comes from a user of this machine. listenAddr is the address on which the server listens.
func IsLocal(r *http.Request, listenAddr string) bool {
	return IsLoopback(listenAddr) && IsLoopback(r.Host) && !IsProxied(r)
}

// IsLoopback reports whether host, which may include a port, is localhost or a loopback address. Only this machine can connect to these.
func IsLoopback(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.Trim(host, "[]")
	if strings.EqualFold(host, "localhost") {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.Unmap().IsLoopback()
}

// IsProxied reports whether the request came through a proxy. Then the user may be on another machine, although the relay sees a local
// connection.
func IsProxied(r *http.Request) bool {
	for _, name := range []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip"} {
		if r.Header.Get(name) != "" {
			return true
		}
	}
	return false
}

// hasToken reports whether the request's Authorization header contains the expected token.
func hasToken(r *http.Request, expected string) bool {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	return strings.EqualFold(scheme, "Bearer") && TokensEqual(token, expected)
}

// TokensEqual reports whether a client has sent the expected token. If expected is empty, no token is set, and the result is always false.
// TokensEqual compares digests in constant time, so that the response time does not help to guess the token or its length.
func TokensEqual(sent, expected string) bool {
	sentDigest, expectedDigest := sha256.Sum256([]byte(sent)), sha256.Sum256([]byte(expected))
	return expected != "" && subtle.ConstantTimeCompare(sentDigest[:], expectedDigest[:]) == 1
}

// checkChangeAllowed returns an error unless the request has the operators' token and the Content-Type of JSON. The Content-Type keeps
// other web pages from changing events through an operator's browser, because browsers let a page send JSON to another site only if that
// site allows it.
func (s *server) checkChangeAllowed(r *http.Request) error {
	if s.opts.OperatorToken == "" {
		return &httpError{http.StatusForbidden, "events can't be changed, because the relay has no --api-token (OUTBOX_API_TOKEN)"}
	}
	if !hasToken(r, s.opts.OperatorToken) {
		return &httpError{http.StatusForbidden, "changing events needs the relay's --api-token: the --viewer-token only allows to read"}
	}
	if mediaType, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || mediaType != "application/json" {
		return &httpError{http.StatusUnsupportedMediaType, "the body must be JSON, with Content-Type application/json"}
	}
	return nil
}
