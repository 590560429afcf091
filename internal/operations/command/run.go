package command

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/relay"
)

// RunCommand runs the relay.
type RunCommand struct {
	config.Settings
}

// Run relays events until ctx is done. If PostgreSQL or RabbitMQ is down when the relay starts, it waits. A schema that is missing or too
// old is an error, unless it is one of many.
func (c *RunCommand) Run(ctx context.Context, env *Env) error {
	log := env.Log
	instance := connection.InstanceName(false)
	trace, closeTracer, err := c.newTracer(ctx, instance, log.With("component", "tracing"))
	if err != nil {
		return err
	}
	defer closeTracer()
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	reloader := &reloader{current: c.Settings, env: env}
	var pageCheck pageCheck
	r, err := relay.New(relay.Options{
		Instance: instance, Logger: log, Registerer: registry, Trace: trace,
		// So "systemctl start" fails if the schema is wrong, but does not wait for a database that is down.
		OnStart: func() { notifySystemd(log, daemon.SdNotifyReady) },
		AddProblems: func(problems *event.Problems) {
			problems.Reload, _ = reloader.problem.Load().(string)
			problems.Page, _ = pageCheck.problem.Load().(string)
		},
	}, c.Configs...)
	if err != nil {
		return err
	}

	// The HTTP server goes on after ctx is done, until the relay has finished its last events.
	var goroutines sync.WaitGroup
	defer goroutines.Wait()
	serveCtx, stopServing := context.WithCancel(context.WithoutCancel(ctx))
	defer stopServing()
	goroutines.Go(func() { configureGC(serveCtx, env.LookupEnv) })
	if c.HTTPAddr != "" {
		socket, err := (&net.ListenConfig{}).Listen(ctx, "tcp", c.HTTPAddr)
		if err != nil {
			return fmt.Errorf("listening on --http-addr (OUTBOX_HTTP_ADDR) %s (does another relay use it?): %w", c.HTTPAddr, err)
		}
		httpLog := log.With("component", "http")
		mon := &monitor{registry: registry, relay: r, settings: &c.Relay}
		pools, err := c.newOperatorPools(ctx, instance)
		if err != nil {
			return err
		}
		handler := c.newOperatorHandler(pools, mon, httpLog)
		goroutines.Go(func() {
			defer closePools(pools)
			mon.serve(serveCtx, socket, handler, httpLog)
		})
		if c.APIToken != "" {
			goroutines.Go(func() { pageCheck.run(serveCtx, r, pools, httpLog) })
		}
	}

	log.Info("starting", "version", ThisBuild().Version, "instance", instance, "database", c.nameDatabases(), "schema", c.Schema,
		"exchange", c.Exchange, "wake", c.Wake, "scan_interval", c.ScanInterval, "http", c.HTTPAddr)
	reloader.relay = r
	goroutines.Go(func() { reloader.run(serveCtx) })
	return r.Run(ctx)
}

// nameDatabases returns the names of the relay's databases, with their servers.
func (c *RunCommand) nameDatabases() string {
	var names []string
	for i := range c.Configs {
		if name := connection.NameDatabase(c.Configs[i].Database.ConnConfig); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return joinExamples(names)
}

// notifySystemd sends a state to systemd, if systemd has started this process with Type=notify.
func notifySystemd(log *slog.Logger, state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		log.Warn("systemd not notified", "state", state, "error", err)
	}
}
