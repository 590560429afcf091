package relay

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/outbox-relay/outbox-relay/dispatcher"
	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/publisher"
	"github.com/outbox-relay/outbox-relay/scanner"
	"github.com/outbox-relay/outbox-relay/sql"
)

// The wait after a failed attempt to reach the database is as long as the outage has lasted, within these limits.
const minOutageWait, maxOutageWait = 100 * time.Millisecond, 2 * time.Second

// errNoAnswer is the problem of an outbox during its first attempt.
var errNoAnswer = errors.New("waiting for an answer")

// outbox is a schema that the relay has to serve, whether it can or not, or a pattern by which the relay finds such schemas.
type outbox struct {
	relay        *Relay
	entry        *entry
	name, schema string
	broker       publisher.Route
	log          *slog.Logger
	stop         context.CancelCauseFunc

	intervalChanged chan struct{}
	problemLog      throttle.Throttle // while the database is away
	refusalLog      throttle.Throttle // while the schema must not be used
	unmarked        int               // events whose outcome could not be saved at the last stop
	matches         int               // of a pattern, the number of schemas at the last search
	seenProblems    event.Problems    // at the last look of watchProblems
	startedAt       time.Time
	staggeredStart  time.Time // the time from which the intervals of its scans and checks are counted

	// Relay.mu guards the following fields.
	problem    error                  // why no event can be relayed, or why the search for schemas has failed
	dispatcher *dispatcher.Dispatcher // nil unless the schema was found to contain an outbox that may be used
	table      *tableGauges           // nil like dispatcher

	lastingProblems event.Problems // for the report
}

// startOutbox starts the goroutine that serves a schema or a pattern. The outbox is visible in Health until that ends.
// offset shifts its regular work (see staggerInterval).
func (r *Relay) startOutbox(ctx context.Context, e *entry, schema string, offset time.Duration) {
	name := OutboxName(e.Name, e.Schema, schema)
	o := &outbox{
		relay: r, entry: e, name: name, schema: schema, broker: e.publishers.Route(name), log: r.logger("outbox", name),
		intervalChanged: make(chan struct{}, 1), problem: errNoAnswer,
		startedAt: time.Now(), staggeredStart: time.Now().Add(offset),
	}
	ctx, o.stop = context.WithCancelCause(ctx)
	r.locked(func() { r.outboxes[name] = o })
	e.db.running.Go(func() error {
		defer r.locked(func() { delete(r.outboxes, name) })
		return o.serve(ctx)
	})
}

// serve runs the outbox, or searches for the schemas of a pattern, again and again until ctx is done. It waits for a scan interval in
// between, or less if the database is away. It returns only the *sql.SchemaError of a single outbox.
func (o *outbox) serve(ctx context.Context) error {
	attempt := o.run
	if sql.IsPattern(o.schema) {
		attempt = o.searchSchemas
	}
	for ctx.Err() == nil {
		err := attempt(ctx)
		if isSchemaError(err) && o.relay.isSingle {
			return err
		}
		if err != nil && ctx.Err() == nil {
			o.report(err)
		}
		wait := o.state().scanInterval
		if downFor, _ := o.problemLog.Age(); err != nil && !isSchemaError(err) {
			wait = min(max(downFor, minOutageWait), maxOutageWait)
		}
		chans.Sleep(ctx, wait, o.intervalChanged)
	}
	if !sql.IsPattern(o.schema) {
		o.log.Info("stopped", "cause", context.Cause(ctx), "unsettled", o.unmarked)
	}
	return nil
}

// report records the result of an attempt, and logs that a problem begins, goes on, or is over.
func (o *outbox) report(err error) {
	r, previous := o.relay, o.state().problem
	r.locked(func() { o.problem = err })
	if r.options.OnStart != nil {
		r.onStart.Do(r.options.OnStart)
	}
	if err == nil || isSchemaError(err) {
		if downFor, wasDown := o.problemLog.Reset(); wasDown {
			o.log.Info("database works again", "down_for", downFor.Round(time.Millisecond))
		}
	}
	refusal, isRefused := errors.AsType[*sql.SchemaError](err)
	isNew := previous == nil || err == nil || previous.Error() != err.Error()
	if isNew {
		o.refusalLog.Reset()
	}
	switch {
	case err == nil && isSchemaError(previous):
		o.log.Info("outbox can be served now")
	case isRefused && (isNew || !refusal.IsMissing()) && o.refusalLog.Allow(): // no events can wait in an outbox that is missing
		o.log.Warn("outbox can't be served: the others go on", "error", err)
	case err != nil && !isSchemaError(err) && o.problemLog.AllowError(err):
		o.log.Warn("waiting for the database", "error", err)
	}
}

// run checks the schema, and then relays events until ctx is done and those in flight are finished. If the schema may no longer be used,
// run stops in the same way, and returns a *sql.SchemaError.
func (o *outbox) run(ctx context.Context) error {
	r, e := o.relay, o.entry
	table := scanner.New(e.db.pool, scanner.Options{
		Name: o.name, Schema: o.schema, Instance: r.options.Instance, Lease: e.Lease, Retention: e.Retention,
		ContinueAfterDead: e.AfterDead == "continue", MaxEventBytes: e.MaxEventBytes,
	})
	if err := o.checkSchema(ctx, table); err != nil {
		return err
	}
	metrics := prometheus.NewRegistry()
	checks, gauges := newChecks(o, table), newTableGauges(table, o.log)
	options := o.dispatcherOptions(metrics, checks)
	unregister, err := r.register(o.name, metrics)
	if err != nil {
		return err
	}
	defer unregister()
	var notifications dispatcher.Listener
	if e.db.listener != nil {
		subscription := e.db.listener.Subscribe(o.schema)
		defer subscription.Close()
		e.db.startListening()
		notifications = subscription
	}
	r.locked(func() {
		options.ScanInterval = e.ScanInterval
		o.dispatcher, o.table = dispatcher.New(options, table, o.broker, notifications), gauges
	})
	defer r.locked(func() { o.dispatcher, o.table = nil, nil })
	o.report(nil)

	ctx, stop := context.WithCancel(ctx)
	var goroutines sync.WaitGroup
	goroutines.Go(func() { gauges.readOnRequest(ctx) })
	goroutines.Go(func() {
		defer stop()
		err = checks.run(ctx)
	})
	o.unmarked = o.dispatcher.Run(ctx)
	goroutines.Wait()
	return err
}

func (o *outbox) dispatcherOptions(metrics prometheus.Registerer, checks *checks) dispatcher.Options {
	r, e := o.relay, o.entry
	options := dispatcher.Options{
		BatchSize: e.BatchSize, Grace: e.Grace, Budget: r.budget, CheckSetup: func() { chans.Signal(checks.requested) }, Suggest: o.suggest,
		Policy: dispatcher.Policy{
			MaxAttempts: e.MaxAttempts, BackoffBase: e.BackoffBase, BackoffMax: e.BackoffMax,
			Unroutable: dispatcher.UnroutablePolicy(e.Unroutable), ContinueAfterDead: e.AfterDead == "continue",
		},
		Logger: o.log.With("component", "relay"), Metrics: dispatcher.NewMetrics(metrics, r.histograms),
		AddToReport: o.addToReport, CompareRouting: publisher.CompareRouting, IntervalStart: o.staggeredStart,
	}
	if r.options.Trace != nil {
		options.Trace = func(a event.Attempt) string {
			a.Exchange, a.RoutingKey = o.broker.Destination(a.Event)
			return r.options.Trace(a)
		}
	}
	return options
}

// suggest makes a command line such as "outbox-relay status" work on this outbox.
func (o *outbox) suggest(command string) string {
	if o.relay.isSingle {
		return setup.AddOutboxFlag(command, "", o.schema)
	}
	return setup.AddOutboxFlag(command, o.name, o.schema)
}

// checkSchema returns a *sql.SchemaError if the schema is missing, has the wrong version, or must not be used. It adds the cause to other
// errors.
func (o *outbox) checkSchema(ctx context.Context, table *scanner.Scanner) error {
	err := table.CheckAtStart(ctx, connection.Timeout, func(ctx context.Context, conn *pgx.Conn) error {
		err := o.checkVersion(ctx, conn)
		if err != nil && !isSchemaError(err) {
			return setup.Explain(ctx, conn, o.schema, err)
		}
		return err
	})
	return connection.ExplainError(err)
}

// checkVersion returns a *sql.SchemaError if this build can't use the schema, or if a pattern has found the schema, but
// must not serve it.
func (o *outbox) checkVersion(ctx context.Context, conn *pgx.Conn) error {
	if sql.IsPattern(o.entry.Schema) {
		if err := sql.CheckMatch(ctx, conn, o.schema); err != nil {
			return err
		}
	}
	_, err := sql.ReadVersion(ctx, conn, o.schema)
	return err
}

func isSchemaError(err error) bool {
	_, ok := errors.AsType[*sql.SchemaError](err)
	return ok
}
