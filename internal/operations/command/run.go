package command

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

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
	relayConfig, err := c.relayConfig()
	if err != nil {
		return err
	}
	trace, closeTracer, err := c.newTracer(ctx, relayConfig.Instance, componentLogger(log, "tracing"))
	if err != nil {
		return err
	}
	defer closeTracer()
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	relayConfig.Logger, relayConfig.Registerer, relayConfig.Trace = log, registry, trace
	// So "systemctl start" fails if the schema is wrong, but does not wait for a database that is down.
	relayConfig.OnStart = func() { notifySystemd(log, daemon.SdNotifyReady) }
	r, err := relay.New(*relayConfig)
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
		httpLog := componentLogger(log, "http")
		mon := &monitor{registry: registry, relay: r, settings: &c.Relay}
		handler, closePool, err := c.newOperatorHandler(ctx, relayConfig, mon, httpLog)
		if err != nil {
			return err
		}
		goroutines.Go(func() {
			defer closePool()
			mon.serve(serveCtx, socket, handler, httpLog)
		})
	}

	log.Info("starting", "version", ThisBuild().Version, "instance", relayConfig.Instance, "schema", c.Schema, "exchange", c.Exchange,
		"wake", c.Wake, "scan_interval", c.ScanInterval, "http", c.HTTPAddr)
	reloader := &reloader{current: c.Settings, env: env, relay: r, log: log}
	goroutines.Go(func() { reloader.run(serveCtx, env.Hangups) })
	return r.Run(ctx)
}

// componentLogger returns a logger that adds the name of a component to each line.
func componentLogger(log *slog.Logger, name string) *slog.Logger { return log.With("component", name) }

// relayConfig converts the settings to the configuration of the package relay.
func (c *RunCommand) relayConfig() (*relay.Config, error) {
	r := &relay.Config{
		Schema: c.Schema, Instance: connection.InstanceName(false),
		ReadAMQPURLs: c.ReadAMQPURLs, AMQPCAFile: c.AMQPCAFile, AMQPCertFile: c.AMQPCertFile, AMQPKeyFile: c.AMQPKeyFile,
		Exchange: c.Exchange, UseDefaultExchange: c.Exchange == "", ExchangeType: c.ExchangeType, SkipExchangeDeclare: c.ExchangeType == "",
		RoutingKey: c.RoutingKey, DelayedExchanges: c.DelayedExchanges, Unroutable: relay.UnroutablePolicy(c.Unroutable),
		PollOnly: c.Wake == "none", ContinueAfterDead: c.AfterDead == "continue",
		ScanInterval: c.ScanInterval, BatchSize: c.BatchSize, MaxEventBytes: c.MaxEventBytes, Lease: c.Lease, ConfirmTimeout: c.ConfirmTimeout,
		MaxAttempts: c.MaxAttempts, BackoffBase: c.BackoffBase, BackoffMax: c.BackoffMax,
		Retention: cmp.Or(c.Retention, relay.None), Grace: cmp.Or(c.Grace, relay.None),
	}
	var err error
	if r.Database, err = c.PoolConfig(); err != nil {
		return nil, err
	}
	r.Database.ConnConfig.AfterConnect = nil // the relay prepares its sessions itself
	if c.HasListenURL() {
		if r.Listen, err = c.ListenURLConfig(); err != nil {
			return nil, err
		}
		r.Listen.ConnConfig.AfterConnect = nil
	}
	r.Outboxes, err = c.relayOutboxes()
	return r, err
}

// relayOutboxes converts the list of outboxes. Entries with the same URL get the same pointer, so that they share their connections.
func (c *RunCommand) relayOutboxes() (outboxes []relay.Outbox, err error) {
	pools := map[config.Source]*pgxpool.Config{}
	poolConfig := func(source config.Source, flag string) (*pgxpool.Config, error) {
		if pools[source] == nil {
			pool, err := source.PoolConfig(flag)
			if err != nil {
				return nil, err
			}
			pool.ConnConfig.AfterConnect = nil // the relay prepares its sessions itself
			pools[source] = pool
		}
		return pools[source], nil
	}
	for _, e := range c.Outboxes {
		o := relay.Outbox{Name: e.Name, Schema: e.Schema, RoutingKey: e.RoutingKey, ScanInterval: e.ScanInterval}
		if e.HasAMQPURL() {
			o.ReadAMQPURLs = e.Broker(c.Broker).ReadAMQPURLs
		}
		if e.Exchange != nil {
			o.Exchange, o.UseDefaultExchange = *e.Exchange, *e.Exchange == ""
		}
		o.Database, err = poolConfig(e.Database, "database-url")
		if listen := e.ListenSource(&c.Relay); err == nil && listen != (config.Source{}) {
			o.Listen, err = poolConfig(listen, "listen-url")
		}
		if err != nil {
			return nil, fmt.Errorf("outbox %q: %w", e.Name, err)
		}
		outboxes = append(outboxes, o)
	}
	return outboxes, nil
}

// notifySystemd sends a state to systemd, if systemd has started this process with Type=notify.
func notifySystemd(log *slog.Logger, state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		log.Warn("systemd not notified", "state", state, "error", err)
	}
}
