package command

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/escape"
	"github.com/outbox-relay/outbox-relay/internal/operations/api"
	"github.com/outbox-relay/outbox-relay/internal/operations/limit"
	"github.com/outbox-relay/outbox-relay/relay"
)

// maxScrapes is the number of requests for /metrics that are answered at the same time. With hundreds of outboxes each takes megabytes.
const maxScrapes = 4

// monitor serves the HTTP endpoints of the relay: /healthz, /readyz, /metrics, the API and the operations page.
type monitor struct {
	registry *prometheus.Registry
	relay    *relay.Relay
	settings *config.Relay
}

// serve handles HTTP requests on socket until ctx is done. It passes requests for the API and the operations page to operatorHandler.
func (m *monitor) serve(ctx context.Context, socket net.Listener, operatorHandler http.Handler, log *slog.Logger) {
	tokensAt := func(place string) *api.Tokens {
		return &api.Tokens{Operator: m.settings.APIToken, Viewer: m.settings.ViewerToken, Place: place, Logger: log}
	}
	mux := http.NewServeMux()
	mux.Handle("/", operatorHandler)
	if m.settings.Pprof {
		mux.Handle("/debug/pprof/", tokensAt("profiles").Require(newProfileHandler()))
	}
	mux.Handle("GET /metrics", promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{
		EnableOpenMetrics: true, // because the older format has no exemplars
		// With a timeout the answer is written to a buffer first. So a client that does not read it does not count towards maxScrapes.
		MaxRequestsInFlight: maxScrapes, Timeout: limit.AnswerTimeout,
	}))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok\n")) })
	readinessTokens := tokensAt("/readyz")
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) { m.serveReadiness(w, r, readinessTokens) })
	server := limit.NewServer(mux)
	stopped := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(stopped)
		_ = server.Close()
	})
	if err := server.Serve(socket); !errors.Is(err, http.ErrServerClosed) {
		log.Error("HTTP server failed: no metrics, health, API and operations page until a restart", "error", err)
	}
	if !stop() {
		<-stopped
	}
}

// serveReadiness answers /readyz. Only trusted clients get the reasons, because errors name hosts and users, and PostgreSQL's may quote an
// event.
func (m *monitor) serveReadiness(w http.ResponseWriter, r *http.Request, tokens *api.Tokens) {
	health := m.relay.Health()
	var body any = health
	if !api.IsLocal(r, m.settings.HTTPAddr) && !tokens.Accept(r) {
		body = map[string]any{"ready": health.Ready, "details": "need the header Authorization: Bearer TOKEN"}
	}
	w.Header().Set("Content-Type", "application/json")
	if !health.Ready {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_ = json.NewEncoder(escape.Writer{Out: w}).Encode(body)
}
