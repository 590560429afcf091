package command

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime/debug"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/dispatch"
	"github.com/outbox-relay/outbox-relay/internal/doctor"
	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/listener"
	"github.com/outbox-relay/outbox-relay/publisher"
	"github.com/outbox-relay/outbox-relay/scanner"
	"github.com/outbox-relay/outbox-relay/sql"
)

// RunCommand runs the relay.
type RunCommand struct {
	config.Settings
}

const (
	// maxBatchesInFlight limits the number of events in flight, in batches. An event is in flight from its claim until its outcome is saved.
	// With four batches, the relay can claim one, publish one and save the outcomes of one at the same time, with one in reserve.
	maxBatchesInFlight = 4
	// maxBytesInFlight is the maximum size of the payloads and headers of the events in flight.
	maxBytesInFlight = 64 << 20

	// gcPercent is the value for GOGC. With Go's default of 100 the garbage collector would run all the time, because the live heap is only
	// a few megabytes.
	gcPercent = 400
	// memoryLimit is the value for GOMEMLIMIT, in bytes. Without this limit gcPercent would let the heap grow to five times its live size,
	// which is too much when events are large.
	memoryLimit = 96 << 20
)

// configureGC sets the parameters of the garbage collector, unless the environment variables GOGC and GOMEMLIMIT set them.
func configureGC(lookupEnv func(string) (string, bool)) {
	if _, set := lookupEnv("GOGC"); !set {
		debug.SetGCPercent(gcPercent)
	}
	if _, set := lookupEnv("GOMEMLIMIT"); !set {
		debug.SetMemoryLimit(memoryLimit)
	}
}

// Run relays events until ctx is done. If PostgreSQL or RabbitMQ is down when the relay starts, it waits. A schema that is missing or too
// old is an error.
func (c *RunCommand) Run(ctx context.Context, env *Env) error {
	configureGC(env.LookupEnv)
	log := env.Log
	instance := instanceName()
	poolConfig, err := c.relayPoolConfig(instance)
	if err != nil {
		return err
	}
	sc, err := scanner.New(ctx, poolConfig, scanner.Options{
		Schema: c.Schema, Instance: instance, Lease: c.Lease, MaxAttempts: c.MaxAttempts, Retention: c.Retention,
		ContinueAfterDead: c.AfterDead == "continue", BehindPooler: c.HasListenURL(),
	})
	if err != nil {
		return err
	}
	defer sc.Close()
	pub, err := publisher.New(publisher.Options{
		URLs: c.ReadAMQPURLs, CAFile: c.AMQPCAFile, CertFile: c.AMQPCertFile, KeyFile: c.AMQPKeyFile,
		Exchange: c.Exchange, ExchangeType: c.ExchangeType, RoutingKey: c.RoutingKey, DelayedExchanges: c.DelayedExchanges,
		ConfirmTimeout: c.ConfirmTimeout, MaxInFlight: c.maxInFlight(), Instance: "outbox-relay " + instance,
		Logger: componentLogger(log, "publisher"),
	})
	if err != nil {
		return err
	}
	var lis *listener.Listener
	var listenerOrNil dispatch.Listener // nil with --wake=none; an interface that contains a nil *Listener would not be nil
	if c.Wake == "notify" {
		listenerConfig, err := c.listenerConnConfig(poolConfig, instance)
		if err != nil {
			return err
		}
		lis = listener.New(listener.Options{
			Connect: func(ctx context.Context) (*pgx.Conn, error) { return config.Connect(ctx, listenerConfig) },
			Schema:  c.Schema, Notify: sc.Notify, Logger: componentLogger(log, "listener"),
		})
		listenerOrNil = lis
	}

	trace, closeTracer, err := c.newTracer(ctx, pub, instance, componentLogger(log, "tracing"))
	if err != nil {
		return err
	}
	defer closeTracer()
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	r := dispatch.New(dispatch.Options{
		ScanInterval: c.ScanInterval, BatchSize: c.BatchSize, Lease: c.Lease, Grace: c.Grace,
		Policy: dispatch.Policy{
			MaxAttempts: c.MaxAttempts, BackoffBase: c.BackoffBase, BackoffMax: c.BackoffMax,
			Unroutable: dispatch.UnroutablePolicy(c.Unroutable), ContinueAfterDead: c.AfterDead == "continue",
		},
		MaxInFlight: c.maxInFlight(), MaxInFlightBytes: maxBytesInFlight,
		Logger: componentLogger(log, "relay"), Metrics: dispatch.NewMetrics(registry), Trace: trace,
		RetryRequests: pub.RetryRequests(),
	}, dispatch.Table{Outbox: sc, Leases: sc, Held: sc, Refusals: sc, Prune: sc.Prune, SaveReport: sc.SaveReport}, pub, listenerOrNil)

	// The connections stay open after ctx is done, until Run returns, because the relay still waits for confirms and saves the last outcomes.
	var goroutines sync.WaitGroup
	defer goroutines.Wait()
	connCtx, closeConns := context.WithCancel(context.WithoutCancel(ctx))
	defer closeConns()
	setup := newSetupCheck(sc, c.Schema, lis, log)
	mon := newMonitor(registry, r, sc, pub, lis, setup, c.Pprof, componentLogger(log, "http"))
	if c.HTTPAddr != "" {
		socket, err := (&net.ListenConfig{}).Listen(ctx, "tcp", c.HTTPAddr)
		if err != nil {
			return fmt.Errorf("listening on --http-addr (OUTBOX_HTTP_ADDR) %s (does another relay use it?): %w", c.HTTPAddr, err)
		}
		httpLog := componentLogger(log, "http")
		handler, closePool, err := c.newOperatorHandler(ctx, poolConfig, mon, httpLog)
		if err != nil {
			return err
		}
		goroutines.Go(func() {
			defer closePool()
			mon.serve(connCtx, socket, handler, httpLog)
		})
	}
	goroutines.Go(func() { _ = pub.Run(connCtx) })

	log.Info("starting", "version", ThisBuild().Version, "instance", instance, "schema", c.Schema, "exchange", c.Exchange,
		"wake", c.Wake, "scan_interval", c.ScanInterval, "http", c.HTTPAddr)
	reloader := &reloader{current: c.Settings, env: env, relay: r, log: log}
	goroutines.Go(func() { reloader.run(connCtx, env.Hangups) })
	if err := c.waitForDatabase(ctx, sc, setup, log); err != nil {
		return err
	}
	if ctx.Err() != nil {
		log.Info("stopped", "cause", context.Cause(ctx), "unsettled", 0)
		return nil
	}
	goroutines.Go(func() { periodic.Run(connCtx, setup.job()) })
	if lis != nil {
		goroutines.Go(func() { lis.Run(connCtx) })
	}
	mon.started.Store(true)
	unmarked := r.Run(ctx) // number of events whose outcome was not saved; no error, because they are sent again when their lease ends
	log.Info("stopped", "cause", context.Cause(ctx), "unsettled", unmarked)
	return nil
}

// componentLogger returns a logger that adds the name of a component to each line.
func componentLogger(log *slog.Logger, name string) *slog.Logger { return log.With("component", name) }

// maxInFlight returns the maximum number of events in flight.
func (c *RunCommand) maxInFlight() int { return maxBatchesInFlight * c.BatchSize }

// relayPoolConfig returns the configuration of the relay's connection pool.
func (c *RunCommand) relayPoolConfig(instance string) (*pgxpool.Config, error) {
	poolConfig, err := c.PoolConfig()
	if err == nil {
		c.configureConn(poolConfig, instance)
	}
	return poolConfig, err
}

// listenerConnConfig returns the configuration of the connection that receives notifications. It uses --listen-url if that is set, and
// otherwise a copy of poolConfig.
func (c *RunCommand) listenerConnConfig(poolConfig *pgxpool.Config, instance string) (*pgxpool.Config, error) {
	if !c.HasListenURL() {
		return poolConfig.Copy(), nil
	}
	listenerConfig, err := c.ListenURLConfig()
	if err == nil {
		c.configureConn(listenerConfig, instance)
	}
	return listenerConfig, err
}

// configureConn sets timeouts for the connections, so that the relay notices within half a minute that a server is dead. It also sets an
// application_name that identifies the relay.
func (c *RunCommand) configureConn(poolConfig *pgxpool.Config, instance string) {
	connConfig := poolConfig.ConnConfig
	if connConfig.ConnectTimeout == 0 {
		connConfig.ConnectTimeout = connectTimeout
	}
	connConfig.DialFunc = (&net.Dialer{
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 3},
	}).DialContext
	connConfig.RuntimeParams["application_name"] = sql.ApplicationName(c.Schema, instance)
}

// waitForDatabase waits until the database answers, or ctx is done. It returns an error only if the schema is missing or has the wrong
// version. After the first attempt it tells systemd that the relay has started, even if the database is down. So "systemctl start" fails if
// the schema is wrong, but does not wait for the database.
func (c *RunCommand) waitForDatabase(ctx context.Context, sc *scanner.Scanner, setup *setupCheck, log *slog.Logger) error {
	var notifyOnce sync.Once
	backOff := backoff.NewExponentialBackOff()
	backOff.InitialInterval, backOff.MaxInterval = 100*time.Millisecond, 5*time.Second
	var outage throttle.Throttle
	for {
		err := c.checkSchema(ctx, sc)
		if _, wrongSchema := errors.AsType[*sql.SchemaError](err); wrongSchema {
			return err
		}
		if ctx.Err() != nil {
			return nil
		}
		notifyOnce.Do(func() { notifySystemd(log, daemon.SdNotifyReady) })
		if err == nil {
			setup.blockedReason.Store("")
			if _, wasDown := outage.Reset(); wasDown {
				log.Info("database answers")
			}
			return nil
		}
		setup.blockedReason.Store(err.Error())
		if outage.Allow() {
			log.Warn("waiting for the database", "error", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(backOff.NextBackOff()):
		}
	}
}

// notifySystemd sends a state to systemd, if systemd has started this process with Type=notify.
func notifySystemd(log *slog.Logger, state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		log.Warn("systemd not notified", "state", state, "error", err)
	}
}

// checkSchema checks the version of the schema. It returns a *sql.SchemaError if the schema is missing or has the wrong version. After
// any other error the check can be repeated, because the database may be down only for a while.
func (c *RunCommand) checkSchema(ctx context.Context, sc *scanner.Scanner) error {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	err := sc.CheckSchema(ctx)
	if _, wrongSchema := errors.AsType[*sql.SchemaError](err); err == nil || wrongSchema {
		return err
	}
	if _, notConnected := errors.AsType[*pgconn.ConnectError](err); notConnected {
		return explainConnectError(err)
	}
	return doctor.Explain(ctx, sc.Pool(), c.Schema, err)
}
