package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/listener"
	"github.com/outbox-relay/outbox-relay/scanner"
	"github.com/outbox-relay/outbox-relay/sql"
)

// staggerInterval is the time between the regular scans, heartbeats, checks or gauges of two outboxes, so that they do
// not all need a connection at the same moment. Events do not wait for it.
const staggerInterval = 25 * time.Millisecond

var errSchemaGone = errors.New("the schema was dropped or renamed")

// database contains the connections that the outboxes of one database share.
type database struct {
	entries                  []*entry
	poolConfig, listenConfig *pgxpool.Config // listenConfig is nil if the listener uses poolConfig

	pool           *scanner.Database
	listener       *listener.Listener // nil with --wake=none
	startListening func()             // called when an outbox has been found, so that an outage at the start is not logged twice
	running        errgroup.Group     // a goroutine for each outbox
}

// addToDatabase adds an entry to its database. If it is the first, its configuration of the connections is copied.
func (r *Relay) addToDatabase(e *entry) {
	if i := slices.IndexFunc(r.databases, func(d *database) bool { return d.entries[0].Database == e.Database }); i >= 0 {
		e.db = r.databases[i]
		e.db.entries = append(e.db.entries, e)
		return
	}
	applicationName := sql.ApplicationName("*", r.options.Instance)
	if r.isSingle {
		applicationName = sql.ApplicationName(e.Schema, r.options.Instance)
	}
	e.db = &database{entries: []*entry{e}, poolConfig: connection.ForRelay(e.Database, applicationName)}
	connection.KeepBetweenScans(e.db.poolConfig, e.ScanInterval)
	if e.Listen != nil {
		e.db.listenConfig = connection.ForRelay(e.Listen, applicationName)
		connection.FollowPrimary(e.db.listenConfig) // needs no Check, because the listener's pings find a dead connection
	}
	r.databases = append(r.databases, e.db)
}

// serveDatabase serves the entries of a database until ctx is done. The connections stay open until the last events are marked.
func (r *Relay) serveDatabase(ctx context.Context, d *database) (err error) {
	primary := connection.FollowPrimary(d.poolConfig)
	if d.pool, err = scanner.OpenDatabase(ctx, d.poolConfig, d.listenConfig != nil); err != nil {
		return err
	}
	defer d.pool.Close()
	var connections sync.WaitGroup
	defer connections.Wait()
	connectionsCtx, disconnect := context.WithCancel(context.WithoutCancel(ctx))
	defer disconnect()
	connections.Go(func() {
		for ; connectionsCtx.Err() == nil; chans.Sleep(connectionsCtx, time.Second, nil) {
			primary.Check(connectionsCtx)
		}
	})
	if c := d.poolConfig.ConnConfig; d.entries[0].Wake == "notify" {
		d.listener = listener.New(listener.Options{
			Connect: func(ctx context.Context) (*pgx.Conn, error) {
				return connection.Open(ctx, cmp.Or(d.listenConfig, d.poolConfig))
			},
			UseConn: d.pool.Use, UseOutboxConn: d.pool.UseForOutbox,
			Logger: r.logger("database", fmt.Sprintf("%s:%d/%s", c.Host, c.Port, c.Database)).With("component", "listener"),
		})
		d.startListening = sync.OnceFunc(func() { connections.Go(func() { d.listener.Run(connectionsCtx) }) })
	}
	for _, e := range d.entries {
		connections.Go(func() { e.publishers.Run(connectionsCtx) })
		r.startOutbox(ctx, e, e.Schema, time.Duration(e.index)*staggerInterval)
	}
	return d.running.Wait()
}

// searchSchemas starts an outbox for each new schema that matches the pattern o, and stops those whose schema is gone.
func (o *outbox) searchSchemas(ctx context.Context) error {
	r, e := o.relay, o.entry
	searchCtx, cancel := context.WithTimeout(ctx, connection.Timeout)
	defer cancel()
	var schemas []string
	err := e.db.pool.Use(searchCtx, func(conn *pgx.Conn) (err error) {
		schemas, err = sql.FindSchemas(searchCtx, conn, e.Schema)
		return err
	})
	if err != nil {
		return connection.ExplainError(err)
	}
	isRunning := map[string]bool{}
	for _, other := range r.sortedOutboxes() {
		if other.entry == e && other != o {
			isRunning[other.schema] = true
			if !slices.Contains(schemas, other.schema) {
				other.stop(errSchemaGone)
			}
		}
	}
	if e.db.listener != nil && len(schemas) > 0 {
		e.db.startListening() // before the outboxes, which may take all connections that a limit allows
	}
	var offset time.Duration
	for _, schema := range schemas {
		if !isRunning[schema] && e.db.entryFor(schema) == e {
			r.startOutbox(ctx, e, schema, offset)
			offset += staggerInterval
		}
	}
	if o.state().problem != nil || len(schemas) != o.matches {
		o.matches = len(schemas)
		o.report(nil)
		o.log.Info("schemas match the pattern", "schemas", len(schemas))
	}
	return nil
}

// entryFor returns the entry that serves a schema, or nil.
func (d *database) entryFor(schema string) (found *entry) {
	for _, e := range d.entries {
		if e.Schema == schema {
			return e
		}
		if found == nil && sql.Matches(e.Schema, schema) {
			found = e
		}
	}
	return found
}
