package relay

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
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
	config       *Config
	schema       string
	isMatch      bool        // whether a pattern has found the schema
	isChecked    atomic.Bool // whether the schema was found to contain an outbox that may be used
	db           *database
	scanner      *scanner.Scanner
	publisher    *publisher.Publisher
	subscription *listener.Subscription // nil with Config.PollOnly
	dispatcher   *dispatch.Relay
	setup        *setupCheck
	metrics      *prometheus.Registry // one collector for all metrics, so that either all or none are registered
	jobs         []periodic.Job       // beside those of the dispatcher
}

// runOutbox relays the events of one outbox until ctx is done. It returns a *sql.SchemaError if it can't use the schema.
func (r *Relay) runOutbox(ctx context.Context, m *member) error {
	o, err := r.newOutbox(m)
	if err != nil {
		return err
	}
	defer o.scanner.Close()
	unregister, err := m.config.register(o.metrics)
	if err != nil {
		return err
	}
	defer unregister()
	r.setState(m, o, "")
	return o.run(ctx)
}

// newOutbox creates the parts, and connects them with each other.
func (r *Relay) newOutbox(m *member) (*outbox, error) {
	c := &m.config
	pub, err := c.newPublisher(m.name)
	if err != nil {
		return nil, err
	}
	sc, err := scanner.New(m.db.pool, scanner.Options{
		Name: m.name, Schema: m.schema, Instance: c.Instance, Lease: c.Lease, MaxAttempts: c.MaxAttempts, Retention: max(c.Retention, 0),
		ContinueAfterDead: c.ContinueAfterDead, MaxEventBytes: c.MaxEventBytes,
	})
	if err != nil {
		return nil, err
	}
	o := &outbox{
		config: c, schema: m.schema, isMatch: sql.IsPattern(m.entry.Schema), db: m.db, scanner: sc, publisher: pub, metrics: prometheus.NewRegistry(),
	}
	options := dispatch.Options{
		ScanInterval: c.ScanInterval, BatchSize: c.BatchSize, Lease: c.Lease, Grace: max(c.Grace, 0),
		Policy: dispatch.Policy{
			MaxAttempts: c.MaxAttempts, BackoffBase: c.BackoffBase, BackoffMax: c.BackoffMax,
			Unroutable: dispatch.UnroutablePolicy(c.Unroutable), ContinueAfterDead: c.ContinueAfterDead,
		},
		MaxInFlight: maxBatchesInFlight * c.BatchSize, MaxInFlightBytes: maxBytesInFlight, Budget: r.budget,
		Logger: c.componentLogger("relay"), Metrics: dispatch.NewMetrics(o.metrics, r.histograms), RetryRequests: pub.RetryRequests(),
	}
	if c.Trace != nil {
		options.Trace = func(a event.Attempt) string {
			a.Exchange, a.RoutingKey = pub.Destination(a.Event)
			return c.Trace(a)
		}
	}
	table := dispatch.Table{Outbox: sc, Leases: sc, Held: sc, Refusals: sc, Prune: sc.Prune, SaveReport: o.saveReport}
	var notifications dispatch.Listener
	if m.db.listener != nil {
		o.subscription = m.db.listener.NewSubscription(m.schema)
		notifications = o.subscription
	}
	o.dispatcher = dispatch.New(options, table, pub, notifications)
	o.setup = newSetupCheck(sc, m.schema, m.db, c.Logger)
	o.jobs = append(o.setup.jobs(c.checkInterval(), o.dispatcher.IdleGates()), o.routingJob())
	o.registerGauges(&r.gaugeReads)
	return o, nil
}

// run runs the parts until ctx is done and the events in flight are finished. If the schema may no longer be used, run stops in the same
// way, and returns a *sql.SchemaError.
func (o *outbox) run(ctx context.Context) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	// The connections stay open after ctx is done, because the dispatcher still waits for confirms and marks the last events.
	var goroutines sync.WaitGroup
	defer goroutines.Wait()
	connCtx, closeConns := context.WithCancel(context.WithoutCancel(ctx))
	defer closeConns()

	connectBroker := sync.OnceFunc(func() { goroutines.Go(func() { _ = o.publisher.Run(connCtx) }) })
	if !o.config.hasManyOutboxes() { // one of many may be tried again and again, without ever needing RabbitMQ
		connectBroker()
	}
	if err := o.waitForDatabase(ctx); err != nil {
		return err
	}
	unmarked := 0 // no reason for an error, because these events are sent again after a takeover
	if ctx.Err() == nil {
		connectBroker()
		goroutines.Go(func() { periodic.Run(connCtx, append(o.jobs, o.versionJob(stop))...) })
		if o.subscription != nil {
			o.subscription.Open()
			defer o.subscription.Close()
			o.db.startListening()
		}
		unmarked = o.dispatcher.Run(ctx)
	}
	o.config.Logger.Info("stopped", "cause", context.Cause(ctx), "unsettled", unmarked)
	if schemaErr, ok := errors.AsType[*sql.SchemaError](context.Cause(ctx)); ok && schemaErr.Schema == o.schema {
		return schemaErr
	}
	return nil
}

// versionJob returns the job that calls stop when a migration has made the schema too new for this relay, or when a pattern
// must no longer serve it.
func (o *outbox) versionJob(stop context.CancelCauseFunc) periodic.Job {
	job := periodic.Every(o.config.checkInterval(), func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, setupCheckTimeout)
		defer cancel()
		err := o.scanner.Use(ctx, func(conn *pgx.Conn) error {
			if err := o.checkMatch(ctx, conn); err != nil {
				return err
			}
			_, err := sql.RereadVersion(ctx, conn, o.schema)
			return err
		})
		if err, ok := errors.AsType[*sql.SchemaError](err); ok && (err.IsTooNew() || err.IsRefused()) {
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
			o.isChecked.Store(true)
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
	err := o.db.pool.Use(ctx, func(conn *pgx.Conn) error { return o.checkMatch(ctx, conn) })
	if err == nil {
		err = o.scanner.CheckSchema(ctx)
	}
	if _, wrongSchema := errors.AsType[*sql.SchemaError](err); err == nil || wrongSchema {
		return err
	}
	if _, notConnected := errors.AsType[*pgconn.ConnectError](err); notConnected {
		return connection.ExplainError(err)
	}
	_ = o.db.pool.Use(ctx, func(conn *pgx.Conn) error {
		err = doctor.Explain(ctx, conn, o.schema, err)
		return err
	})
	return err
}

// checkMatch returns a *sql.SchemaError if a pattern has found the schema, but must not serve it.
func (o *outbox) checkMatch(ctx context.Context, conn *pgx.Conn) error {
	if !o.isMatch {
		return nil
	}
	return sql.CheckMatch(ctx, conn, o.schema)
}
