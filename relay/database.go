package relay

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/listener"
	"github.com/outbox-relay/outbox-relay/scanner"
	"github.com/outbox-relay/outbox-relay/sql"
)

// database contains the connections that the outboxes of one database share.
type database struct {
	entries                  []*entry
	poolConfig, listenConfig *pgxpool.Config // listenConfig is nil if the listener uses poolConfig

	pool           *scanner.Database
	listener       *listener.Listener // nil with Config.PollOnly
	startListening func()             // called when an outbox has been found, so that an outage at the start is not logged twice
}

// groupByDatabase returns the databases of entries, with copies of their configurations.
func groupByDatabase(entries []*entry) (databases []*database) {
	for _, e := range entries {
		if i := slices.IndexFunc(databases, func(d *database) bool { return d.entries[0].sharesDatabase(e) }); i >= 0 {
			databases[i].entries = append(databases[i].entries, e)
			continue
		}
		applicationName := sql.ApplicationName(e.Schema, e.Instance)
		if e.hasManyOutboxes() {
			applicationName = sql.ApplicationName("*", e.Instance)
		}
		d := &database{entries: []*entry{e}, poolConfig: connection.ForRelay(e.Database, applicationName)}
		connection.KeepBetweenScans(d.poolConfig, e.ScanInterval)
		if e.Listen != nil {
			d.listenConfig = connection.ForRelay(e.Listen, applicationName)
		}
		databases = append(databases, d)
	}
	return databases
}

// withConnections creates the pool and the listener, prepares the connections to RabbitMQ, calls serve, and closes them. They stay open after ctx is done, because the last events
// have to be marked.
func (d *database) withConnections(ctx context.Context, serve func() error) (err error) {
	c := d.entries[0]
	primary := connection.FollowPrimary(d.poolConfig)
	if d.listenConfig != nil {
		connection.FollowPrimary(d.listenConfig) // needs no Check, because the listener's pings find a dead connection
	}
	d.pool, err = scanner.OpenDatabase(ctx, d.poolConfig, c.Listen != nil)
	if err != nil {
		return err
	}
	defer d.pool.Close()
	var goroutines sync.WaitGroup
	defer goroutines.Wait()
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	goroutines.Go(func() { periodic.Run(ctx, periodic.EachSecond(primary.Check)) })
	for _, e := range d.entries {
		e.connect = sync.OnceFunc(func() { goroutines.Go(func() { _ = e.publisher.Run(ctx) }) })
	}
	if !c.PollOnly {
		log := c.componentLogger("listener")
		if conn := d.poolConfig.ConnConfig; c.hasManyOutboxes() {
			log = log.With("database", fmt.Sprintf("%s:%d/%s", conn.Host, conn.Port, conn.Database))
		}
		d.listener = listener.New(listener.Options{
			Connect: func(ctx context.Context) (*pgx.Conn, error) {
				return connection.Open(ctx, cmp.Or(d.listenConfig, d.poolConfig))
			},
			UseConn: d.pool.Use, Logger: log,
		})
		d.startListening = sync.OnceFunc(func() { goroutines.Go(func() { d.listener.Run(ctx) }) })
	}
	return serve()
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
