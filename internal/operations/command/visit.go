package command

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/sql"
)

// workersPerServer is the number of outboxes of one PostgreSQL server that a command works on at a time. Each worker has one connection.
const workersPerServer = 4

// target is one of the many outboxes that a command works on.
type target struct {
	name   string
	schema string // the entry's pattern if its database can't be searched
	entry  *config.Entry
	server *server
}

// checkMatch returns an error if a pattern has found the outbox, but must not serve it.
func (t target) checkMatch(ctx context.Context, conn *pgx.Conn) error {
	if !sql.IsPattern(t.entry.Schema) {
		return nil
	}
	return sql.CheckMatch(ctx, conn, t.schema)
}

// visitResult is the result of the work on one outbox.
type visitResult[T any] struct {
	target
	value T
	err   error
}

// visitAll calls visit for each outbox of the settings, or of the chosen entry, and returns the results, sorted by name. If an outbox can't
// be reached, its result has an error. Several goroutines call visit at the same time, and no server waits for another one.
func visitAll[T any](ctx context.Context, d *config.Database, choice *config.Choice,
	visit func(context.Context, *pgx.Conn, target) (T, error),
) ([]visitResult[T], error) {
	entries := d.Entries()
	if choice.ChosenEntry != nil {
		entries = []config.Entry{*choice.ChosenEntry}
	}
	servers, err := groupByServer(entries)
	if err != nil {
		return nil, err
	}
	results := make([][]visitResult[T], len(servers))
	var goroutines sync.WaitGroup
	for i, s := range servers {
		goroutines.Go(func() {
			outboxes := s.outboxes
			for _, found := range visitEach(ctx, s.patterns, findSchemas) {
				if found.err != nil {
					results[i] = append(results[i], visitResult[T]{target: found.target, err: found.err})
				}
				for _, schema := range found.value {
					if owner := d.FindOwner(found.entry.Database, schema); owner != nil && owner.Name == found.entry.Name {
						outboxes = append(outboxes, target{owner.OutboxName(schema), schema, owner, s})
					}
				}
			}
			results[i] = append(results[i], visitEach(ctx, outboxes, visit)...)
		})
	}
	goroutines.Wait()
	all := slices.Concat(results...)
	slices.SortFunc(all, func(a, b visitResult[T]) int { return strings.Compare(a.name, b.name) })
	return all, context.Cause(ctx)
}

func findSchemas(ctx context.Context, conn *pgx.Conn, pattern target) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, connection.Timeout)
	defer cancel()
	return sql.FindSchemas(ctx, conn, pattern.schema)
}

// visitEach calls visit for targets of one server, and returns the results in the same order. If PostgreSQL allows fewer connections than
// there are workers, those that have a connection do all the work.
func visitEach[T any](ctx context.Context, targets []target, visit func(context.Context, *pgx.Conn, target) (T, error)) []visitResult[T] {
	results := make([]visitResult[T], len(targets))
	queue := make(chan *visitResult[T], len(targets))
	for i := range targets {
		results[i].target = targets[i]
		queue <- &results[i]
	}
	var workers sync.WaitGroup
	for range workersPerServer {
		workers.Go(func() { visitQueued(ctx, queue, visit, false) })
	}
	workers.Wait()
	visitQueued(ctx, queue, visit, true)
	return results
}

// visitQueued fills in results from the queue until it is empty, with one connection at a time. If PostgreSQL has no free connection, it
// leaves the rest to other workers, unless isLastWorker is set.
func visitQueued[T any](ctx context.Context, queue chan *visitResult[T], visit func(context.Context, *pgx.Conn, target) (T, error), isLastWorker bool) {
	var conn *pgx.Conn
	var database config.Source // of conn
	closeConn := func() {
		if conn != nil {
			connection.Close(ctx, conn)
		}
	}
	defer closeConn()
	for {
		var r *visitResult[T]
		select {
		case r = <-queue:
		default:
			return
		}
		var err error
		if conn == nil || conn.IsClosed() || database != r.entry.Database {
			closeConn()
			database = r.entry.Database
			conn, err = r.server.connect(ctx, database)
		}
		switch {
		case err == nil:
			r.value, r.err = visit(ctx, conn, r.target)
		case isConnectionLimit(err) && !isLastWorker:
			queue <- r
			return
		default:
			r.err = connection.ExplainError(err)
		}
	}
}

// isConnectionLimit reports whether err means that the role, the database or the server has no free connection.
func isConnectionLimit(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pgErr.Code == "53300" // too_many_connections
}

// server is a PostgreSQL server with outboxes. It remembers failed connections, so that a command does not wait for a timeout once for each
// outbox.
type server struct {
	configs  map[config.Source]*pgx.ConnConfig
	outboxes []target // the entries with a plain schema
	patterns []target // the other entries

	mu       sync.Mutex
	failures map[config.Source]error
	timeouts int // number of databases in a row that did not answer
}

// groupByServer returns the servers of the entries. It tells them apart by the first host and port of each URL.
func groupByServer(entries []config.Entry) (servers []*server, err error) {
	byAddress := map[string]*server{}
	for i := range entries {
		e := &entries[i]
		name := e.OutboxName(e.Schema)
		c, err := singleConnConfig(e.Database.PoolConfig())
		if err != nil {
			return nil, fmt.Errorf("outbox %q: %w", name, err)
		}
		_, address := pgconn.NetworkAddress(c.Host, c.Port)
		s := byAddress[address]
		if s == nil {
			s = &server{configs: map[config.Source]*pgx.ConnConfig{}, failures: map[config.Source]error{}}
			byAddress[address], servers = s, append(servers, s)
		}
		s.configs[e.Database] = c
		t := target{name, e.Schema, e, s}
		if sql.IsPattern(e.Schema) {
			s.patterns = append(s.patterns, t)
		} else {
			s.outboxes = append(s.outboxes, t)
		}
	}
	return servers, nil
}

// connect opens a connection to a database of the server. The caller closes it with connection.Close.
func (s *server) connect(ctx context.Context, database config.Source) (*pgx.Conn, error) {
	s.mu.Lock()
	err := s.failures[database]
	if err == nil && s.timeouts >= workersPerServer { // one timeout is not enough, because a pooler may lead to several servers
		err = errors.New("not tried, because other databases of the same server did not answer in time")
	}
	s.mu.Unlock()
	if err != nil {
		return nil, err
	}
	conn, err := connection.Connect(ctx, s.configs[database])
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil || isConnectionLimit(err) {
		s.timeouts = 0
		return conn, err
	}
	if s.failures[database] == nil && (pgconn.Timeout(err) || errors.Is(err, context.DeadlineExceeded)) {
		s.timeouts++
	}
	s.failures[database] = err
	return nil, err
}

// noOutboxText is the output of a command if the patterns match nothing.
const noOutboxText = "no schema matches yet; to create an outbox: outbox-relay migrate --outbox NAME"

// formatOutboxCount returns "1 outbox" or "2 outboxes".
func formatOutboxCount(n int) string {
	if n == 1 {
		return "1 outbox"
	}
	return fmt.Sprintf("%d outboxes", n)
}
