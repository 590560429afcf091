package command

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/operations/api"
	"github.com/outbox-relay/outbox-relay/relay"
)

// monitor serves the HTTP endpoints of the relay: /healthz, /readyz, /metrics, the API and the operations page.
type monitor struct {
	registry *prometheus.Registry
	relay    *relay.Relay
	settings *config.Relay
}

// serve handles HTTP requests on socket until ctx is done. It passes requests for the API and the operations page to operatorHandler.
func (m *monitor) serve(ctx context.Context, socket net.Listener, operatorHandler http.Handler, log *slog.Logger) {
	mux := http.NewServeMux()
	mux.Handle("/", operatorHandler)
	if m.settings.Pprof {
		handleProfiles(mux)
	}
	mux.Handle("GET /metrics", promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{
		EnableOpenMetrics: true, // because the older format has no exemplars
	}))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok\n")) })
	mux.HandleFunc("GET /readyz", m.serveReadiness)
	server := &http.Server{
		Handler: mux, MaxHeaderBytes: 64 << 10,
		// ReadTimeout limits the time for the whole request, and for the next one on the same connection. It does not limit the time to answer.
		ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 30 * time.Second,
	}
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
func (m *monitor) serveReadiness(w http.ResponseWriter, r *http.Request) {
	health := m.relay.Health()
	var body any = health
	if !api.IsTrusted(r, m.settings.HTTPAddr, m.settings.APIToken, m.settings.ViewerToken) {
		body = map[string]any{"ready": health.Ready, "details": "need the header Authorization: Bearer TOKEN"}
	}
	w.Header().Set("Content-Type", "application/json")
	if !health.Ready {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_ = json.NewEncoder(w).Encode(body)
}
