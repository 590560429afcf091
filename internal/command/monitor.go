package command

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/outbox-relay/outbox-relay/internal/dispatch"
	"github.com/outbox-relay/outbox-relay/listener"
	"github.com/outbox-relay/outbox-relay/publisher"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// monitor serves the HTTP endpoints of the relay: /healthz, /readyz, /metrics, the API and the operations page.
type monitor struct {
	registry *prometheus.Registry
	pub      *publisher.Publisher
	lis      *listener.Listener // nil with --wake=none
	relay    *dispatch.Relay
	setup    *setupCheck
	started  atomic.Bool // whether the relay has begun to send events, because the database has answered and has the right schema
	pprof    bool        // whether to serve Go's profiles under /debug/pprof/
}

// newMonitor returns a monitor. It also adds metrics to registry, such as the number of events in the table and the state of the
// connections.
func newMonitor(
	registry *prometheus.Registry, r *dispatch.Relay, sc *scanner.Scanner, pub *publisher.Publisher, lis *listener.Listener,
	setup *setupCheck, pprof bool, log *slog.Logger,
) *monitor {
	registry.MustRegister(newGaugeCollector(sc.ReadGauges, log))
	m := &monitor{registry: registry, relay: r, pub: pub, lis: lis, setup: setup, pprof: pprof}
	addGauge := func(name, help string, value func() float64) {
		registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value))
	}
	addBoolGauge := func(name, help string, value func() bool) {
		addGauge(name, help, func() float64 {
			if value() {
				return 1
			}
			return 0
		})
	}
	addGauge("outbox_scan_interval_seconds", "The current --scan-interval.", func() float64 { return r.ScanInterval().Seconds() })
	addBoolGauge("outbox_broker_connected", "1 while connected to RabbitMQ.", func() bool { return pub.State().Connected })
	addBoolGauge("outbox_broker_blocked", "1 while RabbitMQ blocks publishers.", func() bool { return pub.State().Blocked })
	if lis != nil {
		addBoolGauge("outbox_listener_connected", "1 while notifications arrive on the LISTEN connection.", lis.Connected)
		addGauge("outbox_listener_echo_seconds", "Time that the relay's last test notification to itself took. 0 if none has arrived.",
			func() float64 {
				echo, _ := lis.RoundTrip()
				return echo.Seconds()
			})
	}
	return m
}

// readiness is the response of /readyz. Each text is "ok" or describes the problem.
type readiness struct {
	Ready    bool   `json:"ready"`
	Database string `json:"database"`
	Broker   string `json:"broker"`
	Listener string `json:"listener"`
}

// checkReadiness returns the state of the relay's connections. The relay is ready even if its listener has no connection, because the
// regular scan of the table still finds all events, only later.
func (m *monitor) checkReadiness() readiness {
	r := readiness{Ready: true, Database: "ok", Broker: "ok", Listener: "off"}
	if err := m.relay.DatabaseError(); err != nil {
		r.Ready, r.Database = false, err.Error()
	} else if blocked := m.setup.blockedReason.Load().(string); blocked != "" {
		r.Ready, r.Database = false, blocked
	} else if !m.started.Load() {
		r.Ready, r.Database = false, "waiting for an answer"
	}
	switch s := m.pub.State(); {
	case s.Blocked:
		r.Ready, r.Broker = false, "blocked: "+s.Reason
	case !s.Connected:
		r.Ready, r.Broker = false, s.Reason
	}
	if m.lis != nil {
		r.Listener = "ok"
		if !m.lis.Connected() {
			r.Listener = "not connected: events wait for the fallback scan"
		}
	}
	return r
}

// serve handles HTTP requests on socket until ctx is done. It passes requests for the API and the operations page to operatorHandler.
func (m *monitor) serve(ctx context.Context, socket net.Listener, operatorHandler http.Handler, log *slog.Logger) {
	mux := http.NewServeMux()
	mux.Handle("/", operatorHandler)
	if m.pprof {
		handleProfiles(mux)
	}
	mux.Handle("GET /metrics", promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{
		EnableOpenMetrics: true, // because the older format has no exemplars
	}))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok\n")) })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		r := m.checkReadiness()
		w.Header().Set("Content-Type", "application/json")
		if !r.Ready {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_ = json.NewEncoder(w).Encode(r)
	})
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
