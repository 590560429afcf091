package command

import (
	"net/http"
	"net/http/pprof"

	"github.com/outbox-relay/outbox-relay/internal/operations/limit"
)

// maxProfiles is the number of profiles that are made at the same time. Each takes some megabytes.
const maxProfiles = 4

// newProfileHandler returns the handlers of net/http/pprof, except the one for /debug/pprof/cmdline, because the command line may contain a
// password. A profile with the parameter "seconds" extends the server's timeout for the answer by itself.
func newProfileHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	turns := limit.NewTurns(maxProfiles)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		release, err := turns.Take(r.Context(), apiReadTimeout)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		defer release()
		mux.ServeHTTP(w, r)
	})
}
