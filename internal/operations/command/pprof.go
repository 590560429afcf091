package command

import (
	"net/http"
	"net/http/pprof"
)

// handleProfiles adds the handlers of net/http/pprof to mux, except the one for /debug/pprof/cmdline, because the command line may contain
// a password.
func handleProfiles(mux *http.ServeMux) {
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
}
