package command

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/sql"
)

// A command gets its outboxes from findOutboxes, works on them with forEach, and ends with finish. One outbox is a list of one.

// OutboxFlags are the settings that say on which outboxes a command works.
type OutboxFlags struct {
	config.File     `group:"General:"`
	config.Database `group:"PostgreSQL:"`
	config.Choice   `group:"PostgreSQL:"`
}

// outbox is one of the outboxes that a command works on.
type outbox struct {
	name        string // the value of --outbox that chooses it; empty if the settings have no other outbox
	schema      string // the entry's pattern if its database can't be searched
	entry       *config.Entry
	connConfig  *pgx.ConnConfig
	isOneOfMany bool  // whether the command was asked to work on many outboxes
	err         error // why the work on this outbox has failed; forEach skips it from then on
}

// findOutboxes returns the chosen outboxes, sorted by name. It connects only to search for the schemas that match a pattern. If that fails,
// the list contains the pattern, with an error.
func (f *OutboxFlags) findOutboxes(ctx context.Context) ([]*outbox, error) {
	var outboxes, patterns []*outbox
	for i := range f.ChosenEntries {
		e := &f.ChosenEntries[i]
		o := &outbox{name: e.OutboxName(e.Schema), schema: e.Schema, entry: e, isOneOfMany: f.IsMany}
		o.connConfig, o.err = singleConnConfig(e.Database.PoolConfig())
		if f.IsMany && o.err == nil {
			o.connConfig.Tracer = statementDeadline{}
		}
		switch {
		case !f.IsMany:
			o.name, o.schema = orEmpty(f.Outbox), f.ChosenSchema
			return []*outbox{o}, o.err
		case o.isMatch():
			patterns = append(patterns, o)
		default:
			outboxes = append(outboxes, o)
		}
	}
	for i, schemas := range forEach(ctx, patterns, findSchemas) {
		pattern := patterns[i]
		if pattern.err != nil {
			outboxes = append(outboxes, pattern)
		}
		for _, schema := range schemas {
			owner := f.FindOwner(pattern.entry.Database, schema)
			if owner != nil && owner.Name == pattern.entry.Name && sql.Matches(f.ChosenSchema, schema) {
				o := *pattern
				o.name, o.schema = o.entry.OutboxName(schema), schema
				outboxes = append(outboxes, &o)
			}
		}
	}
	if len(outboxes) == 0 && sql.IsPattern(orEmpty(f.Outbox)) {
		return nil, fmt.Errorf("no outbox matches %q; outbox-relay status lists them", *f.Outbox)
	}
	slices.SortFunc(outboxes, func(a, b *outbox) int { return strings.Compare(a.name, b.name) })
	return outboxes, nil
}

// findOutboxesToChange is like findOutboxes, but nobody changes many outboxes only because they have forgotten --outbox.
func (f *OutboxFlags) findOutboxesToChange(ctx context.Context) ([]*outbox, error) {
	if f.IsMany && f.Outbox == nil {
		return nil, &UsageError{"the settings describe many outboxes: choose with --outbox NAME, or a pattern such as --outbox '*'"}
	}
	return f.findOutboxes(ctx)
}

var errNeedsOneOutbox = &UsageError{"this works on only one outbox: choose one with --outbox NAME (outbox-relay status lists them)"}

// withOne calls work for the chosen outbox, for a command that can't work on many.
func withOne[T any](
	ctx context.Context, env *Env, f *OutboxFlags, work func(context.Context, *pgx.Conn, *outbox) (T, error),
) (result T, err error) {
	if f.IsMany {
		return result, errNeedsOneOutbox
	}
	outboxes, err := f.findOutboxes(ctx)
	if err != nil {
		return result, err
	}
	printDatabaseOnTerminal(env, outboxes)
	result = forEach(ctx, outboxes, work)[0]
	return result, outboxes[0].err
}

func findSchemas(ctx context.Context, conn *pgx.Conn, pattern *outbox) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, connection.Timeout)
	defer cancel()
	return sql.FindSchemas(ctx, conn, pattern.schema)
}

// isMatch reports whether the settings have the outbox only because its schema matches a pattern.
func (o *outbox) isMatch() bool { return sql.IsPattern(o.entry.Schema) }

// checkMatch returns an error if a pattern has found the outbox, but must not serve it.
func (o *outbox) checkMatch(ctx context.Context, conn *pgx.Conn) error {
	if !o.isMatch() {
		return nil
	}
	return sql.CheckMatch(ctx, conn, o.schema)
}

// open returns an error if the outbox is not safe to use or has the wrong version. One of many also fails if it is locked, so that it does
// not hold up the others.
func (o *outbox) open(ctx context.Context, conn *pgx.Conn) (*admin.Outbox, error) {
	if err := o.checkMatch(ctx, conn); err != nil {
		return nil, err
	}
	if o.isOneOfMany {
		if err := admin.CheckNotLocked(ctx, conn, o.schema, true); err != nil {
			return nil, err
		}
	}
	if _, err := sql.ReadVersion(ctx, conn, o.schema); err != nil && !isMissingPrivilege(err) { // a producer may not read the version
		return nil, err
	}
	return admin.New(conn, o.schema), nil
}

const (
	// workersPerServer is the number of outboxes of one PostgreSQL server that a command works on at a time. Each worker has one connection.
	workersPerServer = 4
	// After maxTimeouts databases in a row did not answer, a worker gives up. One is not enough, because a pooler may lead to several servers.
	maxTimeouts = 2
)

// forEach calls work for each outbox that has not failed yet, and returns the results in the order of outboxes. It saves errors, also those
// of connecting, in the outboxes. Several goroutines call work at the same time, and no server waits for another one.
func forEach[T any](ctx context.Context, outboxes []*outbox, work func(context.Context, *pgx.Conn, *outbox) (T, error)) []T {
	results := make([]T, len(outboxes))
	visit := func(conn *pgx.Conn, o *outbox) {
		result, err := work(ctx, conn, o)
		results[slices.Index(outboxes, o)] = result
		if schemaErr, ok := errors.AsType[*sql.SchemaError](err); ok && schemaErr.IsMissing() {
			err = fmt.Errorf("%w, if %s is the right database", err, connection.NameDatabase(o.connConfig))
		}
		o.err = explainTimeout(err)
	}
	byServer := map[string][]*outbox{}
	for _, o := range outboxes {
		if o.err == nil {
			_, address := pgconn.NetworkAddress(o.connConfig.Host, o.connConfig.Port)
			byServer[address] = append(byServer[address], o)
		}
	}
	var workers sync.WaitGroup
	for _, ofServer := range byServer {
		for share := range slices.Chunk(ofServer, (len(ofServer)+workersPerServer-1)/workersPerServer) {
			workers.Go(func() { visitInTurn(ctx, share, visit) })
		}
	}
	workers.Wait()
	// If PostgreSQL allows fewer connections than there were workers, one connection does the rest.
	visitInTurn(ctx, slices.DeleteFunc(slices.Clone(outboxes), func(o *outbox) bool { return !isConnectionLimit(o.err) }), visit)
	for _, o := range outboxes {
		o.err = connection.ExplainError(o.err)
	}
	return results
}

// forEachOpen is like forEach, but opens each outbox first.
func forEachOpen[T any](ctx context.Context, outboxes []*outbox, work func(*admin.Outbox, *outbox) (*T, error)) []*T {
	return forEach(ctx, outboxes, func(ctx context.Context, conn *pgx.Conn, o *outbox) (*T, error) {
		a, err := o.open(ctx, conn)
		if err != nil {
			return nil, err
		}
		return work(a, o)
	})
}

// succeeded returns the outboxes that have not failed, each with its result.
func succeeded[T any](outboxes []*outbox, results []T) iter.Seq2[*outbox, T] {
	return func(yield func(*outbox, T) bool) {
		for i, o := range outboxes {
			if o.err == nil && !yield(o, results[i]) {
				return
			}
		}
	}
}

// visitInTurn calls visit for one outbox after another. Neighbours in one database share a connection, or the failure to connect.
func visitInTurn(ctx context.Context, outboxes []*outbox, visit func(*pgx.Conn, *outbox)) {
	var conn *pgx.Conn
	var err error // of connecting
	closeConn := func() {
		if conn != nil {
			connection.Close(ctx, conn)
		}
	}
	defer closeConn()
	timeouts := 0
	for i, o := range outboxes {
		needsConn := i == 0 || o.entry.Database != outboxes[i-1].entry.Database || err == nil && conn.IsClosed()
		if needsConn && timeouts == maxTimeouts {
			err = errors.New("not tried, because other databases of the same server did not answer in time")
		} else if needsConn {
			closeConn()
			if conn, err = connection.Connect(ctx, o.connConfig); pgconn.Timeout(err) || errors.Is(err, context.DeadlineExceeded) {
				timeouts++
			} else {
				timeouts = 0
			}
		}
		if o.err = err; err == nil {
			visit(conn, o)
		}
	}
}

// isConnectionLimit reports whether err means that the role, the database or the server has no free connection.
func isConnectionLimit(err error) bool { return sql.ErrorCode(err) == "53300" } // too_many_connections
