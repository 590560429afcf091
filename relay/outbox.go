package relay

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/dispatch"
	"github.com/outbox-relay/outbox-relay/internal/doctor"
	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/listener"
	"github.com/outbox-relay/outbox-relay/publisher"
	"github.com/outbox-relay/outbox-relay/scanner"
	"github.com/outbox-relay/outbox-relay/sql"
)

// outbox contains the parts of a relay that work on one outbox table.
type outbox struct {
	config     *Config
	primary    *connection.Primary
	scanner    *scanner.Scanner
	publisher  *publisher.Publisher
	listener   *listener.Listener // nil with Config.PollOnly
	dispatcher *dispatch.Relay
	setup      *setupCheck
	metrics    *prometheus.Registry // one collector for all metrics, so that either all or none are registered
}

// openOutbox creates the parts, and connects them with each other. The caller closes the scanner.
func openOutbox(ctx context.Context, c *Config, pub *publisher.Publisher) (*outbox, error) {
	primary := connection.FollowPrimary(c.Database)
	if c.Listen != nil {
		connection.FollowPrimary(c.Listen) // needs no Check, because the listener's pings find a dead connection
	}
	sc, err := scanner.New(ctx, c.Database, scanner.Options{
		Schema: c.Schema, Instance: c.Instance, Lease: c.Lease, MaxAttempts: c.MaxAttempts, Retention: max(c.Retention, 0),
		ContinueAfterDead: c.ContinueAfterDead, BehindPooler: c.Listen != nil, MaxEventBytes: c.MaxEventBytes,
	})
	if err != nil {
		return nil, err
	}
	o := &outbox{config: c, primary: primary, scanner: sc, publisher: pub, metrics: prometheus.NewRegistry()}
	var listenerOrNil dispatch.Listener // an interface that contains a nil *Listener would not be nil
	if !c.PollOnly {
		o.listener = listener.New(listener.Options{
			Connect: func(ctx context.Context) (*pgx.Conn, error) {
				return connection.Open(ctx, cmp.Or(c.Listen, c.Database))
			},
			Schema: c.Schema, Notify: sc.Notify, OnVerified: sc.LockPresence, Logger: c.componentLogger("listener"),
		})
		listenerOrNil = o.listener
	}
	options := dispatch.Options{
		ScanInterval: c.ScanInterval, BatchSize: c.BatchSize, Lease: c.Lease, Grace: max(c.Grace, 0),
		Policy: dispatch.Policy{
			MaxAttempts: c.MaxAttempts, BackoffBase: c.BackoffBase, BackoffMax: c.BackoffMax,
			Unroutable: dispatch.UnroutablePolicy(c.Unroutable), ContinueAfterDead: c.ContinueAfterDead,
		},
		MaxInFlight: maxBatchesInFlight * c.BatchSize, MaxInFlightBytes: maxBytesInFlight,
		Logger: c.componentLogger("relay"), Metrics: dispatch.NewMetrics(o.metrics), RetryRequests: pub.RetryRequests(),
	}
	if c.Trace != nil {
		options.Trace = func(a event.Attempt) string {
			a.Exchange, a.RoutingKey = pub.Destination(a.Event)
			return c.Trace(a)
		}
	}
	table := dispatch.Table{Outbox: sc, Leases: sc, Held: sc, Refusals: sc, Prune: sc.Prune, SaveReport: o.saveReport}
	o.dispatcher = dispatch.New(options, table, pub, listenerOrNil)
	o.setup = newSetupCheck(sc, c.Schema, o.listener, c.Logger)
	o.registerGauges()
	return o, nil
}

// run runs the parts until ctx is done and the events in flight are finished. If the schema becomes too new, run stops in the same way, and
// returns a *sql.SchemaError.
func (o *outbox) run(ctx context.Context) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	// The connections stay open after ctx is done, because the dispatcher still waits for confirms and marks the last events.
	var goroutines sync.WaitGroup
	defer goroutines.Wait()
	connCtx, closeConns := context.WithCancel(context.WithoutCancel(ctx))
	defer closeConns()

	goroutines.Go(func() { _ = o.publisher.Run(connCtx) })
	goroutines.Go(func() { periodic.Run(connCtx, periodic.Every(time.Second, o.primary.Check)) })
	if err := o.waitForDatabase(ctx); err != nil {
		return err
	}
	unmarked := 0 // no reason for an error, because these events are sent again after a takeover
	if ctx.Err() == nil {
		jobs := append(o.setup.jobs(o.dispatcher.IdleGates()), o.routingJob(), o.versionJob(stop))
		goroutines.Go(func() { periodic.Run(connCtx, jobs...) })
		if o.listener != nil {
			goroutines.Go(func() { o.listener.Run(connCtx) })
		}
		unmarked = o.dispatcher.Run(ctx)
	}
	o.config.Logger.Info("stopped", "cause", context.Cause(ctx), "unsettled", unmarked)
	if tooNew, ok := errors.AsType[*sql.SchemaError](context.Cause(ctx)); ok && tooNew.Schema == o.config.Schema {
		return tooNew
	}
	return nil
}

// versionJob returns the job that calls stop when a migration has made the schema too new for this relay.
func (o *outbox) versionJob(stop context.CancelCauseFunc) periodic.Job {
	job := periodic.Every(setupCheckInterval, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, setupCheckTimeout)
		defer cancel()
		_, err := sql.RereadVersion(ctx, o.scanner.Pool(), o.config.Schema)
		if err, ok := errors.AsType[*sql.SchemaError](err); ok && err.IsTooNew() {
			stop(err)
		}
	})
	job.Gate = &o.dispatcher.IdleGates().Shared
	return job
}

// waitForDatabase waits until the database answers, or ctx is done. It returns an error only if the schema is missing or has the wrong
// version.
func (o *outbox) waitForDatabase(ctx context.Context) error {
	log, onStart := o.config.Logger, o.config.OnStart
	backOff := backoff.NewExponentialBackOff()
	backOff.InitialInterval, backOff.MaxInterval = 100*time.Millisecond, 5*time.Second
	var outage throttle.Throttle
	for {
		err := o.checkSchema(ctx)
		if _, wrongSchema := errors.AsType[*sql.SchemaError](err); wrongSchema {
			return err
		}
		if ctx.Err() != nil {
			return nil
		}
		if onStart != nil {
			onStart()
			onStart = nil
		}
		if err == nil {
			o.setup.blockedReason.Store("")
			if _, wasDown := outage.Reset(); wasDown {
				log.Info("database answers")
			}
			return nil
		}
		o.setup.blockedReason.Store(err.Error())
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

// checkSchema checks the version of the schema. It returns a *sql.SchemaError if the schema is missing or has the wrong version. After
// any other error the check can be repeated, because the database may be down only for a while.
func (o *outbox) checkSchema(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, connection.Timeout)
	defer cancel()
	err := o.scanner.CheckSchema(ctx)
	if _, wrongSchema := errors.AsType[*sql.SchemaError](err); err == nil || wrongSchema {
		return err
	}
	if _, notConnected := errors.AsType[*pgconn.ConnectError](err); notConnected {
		return connection.ExplainError(err)
	}
	return doctor.Explain(ctx, o.scanner.Pool(), o.config.Schema, err)
}
