package relay

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/outbox-relay/outbox-relay/dispatcher"
	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/listener"
	"github.com/outbox-relay/outbox-relay/scanner"
	"github.com/outbox-relay/outbox-relay/sql"
)

// outbox contains the parts of a relay that work on one outbox table.
type outbox struct {
	config       *Config
	schema       string
	isChecked    atomic.Bool // whether the schema was found to contain an outbox that may be used
	db           *database
	scanner      *scanner.Scanner
	entry        *entry
	subscription *listener.Subscription // nil with Config.PollOnly
	dispatcher   *dispatcher.Dispatcher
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
	c, pub := &m.config, m.entry.publisher
	sc, err := scanner.New(m.db.pool, scanner.Options{
		Name: m.name, Schema: m.schema, Instance: c.Instance, Lease: c.Lease, Retention: max(c.Retention, 0),
		ContinueAfterDead: c.ContinueAfterDead, MaxEventBytes: c.MaxEventBytes,
	})
	if err != nil {
		return nil, err
	}
	o := &outbox{config: c, schema: m.schema, entry: m.entry, db: m.db, scanner: sc, metrics: prometheus.NewRegistry()}
	o.setup = newSetupCheck(o)
	options := dispatcher.Options{
		ScanInterval: c.ScanInterval, BatchSize: c.BatchSize, Grace: max(c.Grace, 0), Budget: r.budget, CheckSetup: o.setup.request,
		Policy: dispatcher.Policy{
			MaxAttempts: c.MaxAttempts, BackoffBase: c.BackoffBase, BackoffMax: c.BackoffMax,
			Unroutable: dispatcher.UnroutablePolicy(c.Unroutable), ContinueAfterDead: c.ContinueAfterDead,
		},
		Logger: c.componentLogger("relay"), Metrics: dispatcher.NewMetrics(o.metrics, r.histograms),
	}
	if c.Trace != nil {
		options.Trace = func(a event.Attempt) string {
			a.Exchange, a.RoutingKey = pub.Destination(a.Event)
			return c.Trace(a)
		}
	}
	var notifications dispatcher.Listener
	if m.db.listener != nil {
		o.subscription = m.db.listener.NewSubscription(m.schema)
		notifications = o.subscription
	}
	o.dispatcher = dispatcher.New(options, sc, pub, notifications)
	o.jobs = []periodic.Job{o.setup.job()}
	o.registerGauges(&r.gaugeReads)
	return o, nil
}

// run runs the parts until ctx is done and the events in flight are finished. If the schema may no longer be used, run stops in the same
// way, and returns a *sql.SchemaError.
func (o *outbox) run(ctx context.Context) error {
	ctx, stop := context.WithCancelCause(ctx)
	var goroutines sync.WaitGroup
	defer goroutines.Wait()
	defer stop(nil)
	if !o.config.hasManyOutboxes() { // one of many may be tried again and again, without ever needing RabbitMQ
		o.entry.connect()
	}
	if err := o.waitForDatabase(ctx); err != nil {
		return err
	}
	unmarked := 0 // no reason for an error, because the next owner sends these events again
	if ctx.Err() == nil {
		o.entry.connect()
		goroutines.Go(func() { periodic.Run(ctx, append(o.jobs, o.versionJob(stop))...) })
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

// versionInterval returns the time between two checks of an outbox's version. For each of many it is about a minute, and differs so that the
// checks spread out.
func (c *Config) versionInterval() time.Duration {
	if c.hasManyOutboxes() {
		return 45*time.Second + rand.N(30*time.Second)
	}
	return 10 * time.Second
}

// versionJob returns the job that calls stop when a migration has made the schema too new for this relay, or when a pattern
// must no longer serve it.
func (o *outbox) versionJob(stop context.CancelCauseFunc) periodic.Job {
	return periodic.Every(o.config.versionInterval(), func(ctx context.Context) {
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
		err = setup.Explain(ctx, conn, o.schema, err)
		return err
	})
	return err
}

// checkMatch returns a *sql.SchemaError if a pattern has found the schema, but must not serve it.
func (o *outbox) checkMatch(ctx context.Context, conn *pgx.Conn) error {
	if !sql.IsPattern(o.entry.Schema) {
		return nil
	}
	return sql.CheckMatch(ctx, conn, o.schema)
}
