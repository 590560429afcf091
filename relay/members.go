package relay

import (
	"context"
	"errors"
	"iter"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/sql"
)

// maxSearchRetryInterval limits the wait after a failed search for schemas, because the scan interval may be hours.
const maxSearchRetryInterval = 2 * time.Second

var errSchemaGone = errors.New("the schema was dropped or renamed")

// member is an outbox that the relay has to serve, whether it runs or not, or a pattern by which the relay finds outboxes.
type member struct {
	name, schema string
	entry        *entry
	db           *database
	config       Config // that of the entry; with many outboxes, Logger and Registerer add the name

	// Relay.mu guards the following fields.
	outbox  *outbox // nil while it does not run, and for a pattern
	problem string  // why it does not run, or why the search has failed
}

// addMember makes a schema or a pattern visible in Health and in the metrics, until remove is called.
func (r *Relay) addMember(d *database, e *entry, schema string) (m *member, remove func()) {
	m = &member{name: OutboxName(e.name, e.Schema, schema), schema: schema, entry: e, db: d, config: e.Config, problem: "starting"}
	if c := &m.config; c.hasManyOutboxes() {
		c.Logger, c.OnStart = c.Logger.With("outbox", m.name), nil
		if c.Registerer != nil {
			c.Registerer = prometheus.WrapRegistererWith(prometheus.Labels{"outbox": m.name}, c.Registerer)
		}
	}
	// If this fails, so does the registration of the outbox's other metrics, which is reported.
	unregister, _ := m.config.register(newBoolGauge("outbox_ready", "1 while the events of the outbox can be relayed.", func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return m.health().Ready
	}))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.members[m.name] = m
	return m, func() {
		unregister()
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.members, m.name)
	}
}

func (r *Relay) setState(m *member, o *outbox, problem string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m.outbox, m.problem = o, problem
	r.applyScanInterval(m)
}

// serveDatabase serves the entries of a database until ctx is done.
func (r *Relay) serveDatabase(ctx context.Context, d *database) {
	var goroutines sync.WaitGroup
	defer goroutines.Wait()
	for _, e := range d.entries {
		m, remove := r.addMember(d, e, e.Schema)
		goroutines.Go(func() {
			defer remove()
			if sql.IsPattern(m.schema) {
				r.followPattern(ctx, m)
			} else {
				r.keepRunning(ctx, m)
			}
		})
	}
}

// followPattern serves the schemas that match a pattern until ctx is done. It searches for them at each scan interval.
func (r *Relay) followPattern(ctx context.Context, pattern *member) {
	var goroutines sync.WaitGroup
	defer goroutines.Wait()
	var running sync.Map // a context.CancelCauseFunc for each schema, until its outbox has stopped
	for schemas := range r.searchSchemas(ctx, pattern) {
		exists := make(map[string]bool, len(schemas))
		for _, schema := range schemas {
			exists[schema] = true
		}
		for schema, stop := range running.Range {
			if !exists[schema.(string)] {
				stop.(context.CancelCauseFunc)(errSchemaGone)
			}
		}
		for _, schema := range schemas {
			if _, isRunning := running.Load(schema); isRunning || pattern.db.entryFor(schema) != pattern.entry {
				continue
			}
			ctx, stop := context.WithCancelCause(ctx)
			running.Store(schema, stop)
			m, remove := r.addMember(pattern.db, pattern.entry, schema)
			goroutines.Go(func() {
				r.keepRunning(ctx, m)
				remove()
				running.Delete(schema)
			})
		}
	}
}

// searchSchemas returns an iterator over the results of a search at each scan interval, until ctx is done. It reports failed searches.
func (r *Relay) searchSchemas(ctx context.Context, pattern *member) iter.Seq[[]string] {
	return func(yield func([]string) bool) {
		log, count := pattern.config.Logger, -1
		var outage throttle.Throttle
		for ctx.Err() == nil {
			schemas, err := pattern.findSchemas(ctx)
			if err != nil {
				r.setState(pattern, nil, err.Error())
				if ctx.Err() == nil && outage.Allow() {
					log.Warn("waiting for the database", "error", err)
				}
				r.awaitNextScan(ctx, pattern.entry, time.After(maxSearchRetryInterval))
				continue
			}
			if _, wasDown := outage.Reset(); wasDown || len(schemas) != count {
				count = len(schemas)
				log.Info("schemas match the pattern", "schemas", count)
			}
			if !yield(schemas) {
				return
			}
			r.setState(pattern, nil, "")
			r.awaitNextScan(ctx, pattern.entry, nil)
		}
	}
}

func (m *member) findSchemas(ctx context.Context) (schemas []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, connection.Timeout)
	defer cancel()
	err = m.db.pool.Use(ctx, func(conn *pgx.Conn) (err error) {
		schemas, err = sql.FindSchemas(ctx, conn, m.schema)
		return err
	})
	return schemas, connection.ExplainError(err)
}

// keepRunning runs one of many outboxes until ctx is done. If the outbox can't run, as before its migration, keepRunning reports that, and
// tries again at each scan interval.
func (r *Relay) keepRunning(ctx context.Context, m *member) {
	lastProblem := ""
	for r.starts.wait(ctx); ctx.Err() == nil; r.awaitNextScan(ctx, m.entry, nil) {
		if err := r.runOutbox(ctx, m); err != nil {
			r.setState(m, nil, err.Error())
			if err.Error() != lastProblem {
				lastProblem = err.Error()
				m.config.Logger.Warn("outbox can't be served: the others go on", "error", err)
			}
		}
	}
}

// awaitNextScan waits for the scan interval of an entry. It returns early if the interval changes, ctx is done, or timeout receives a value.
func (r *Relay) awaitNextScan(ctx context.Context, e *entry, timeout <-chan time.Time) {
	r.mu.Lock()
	interval, changed := r.scanIntervalOf(e), r.intervalChanged
	r.mu.Unlock()
	select {
	case <-ctx.Done():
	case <-changed:
	case <-timeout:
	case <-time.After(interval):
	}
}
