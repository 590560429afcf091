package sql

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// All statements of this program run with a search_path that contains only PostgreSQL's own objects. It is not enough to put pg_catalog
// first, because a function in a later schema wins if its parameter types fit better. Whoever may create objects in that schema could
// then run code with our rights (CVE-2018-1058). pg_temp is listed, because otherwise it would be searched first.
const (
	// SetSessionSearchPath is an SQL expression that sets this search_path for the session.
	SetSessionSearchPath = "pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', false)"
	// SetLocalSearchPath is an SQL expression that sets this search_path for the current transaction.
	SetLocalSearchPath = "pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true)"
)

// hasSearchPathKey is set in the CustomData of a connection whose session has this search_path.
const hasSearchPathKey = "outbox-relay: has search_path"

// SetSearchPath removes all schemas but PostgreSQL's own from the search_path of a session.
//
// Behind a connection pooler it changes nothing, because other clients use the same session. It recognizes a pooler by comparing two
// process ids: the one that the client got when it connected, and that of the server process that executes the statement.
func SetSearchPath(ctx context.Context, conn *pgconn.PgConn) error {
	text := fmt.Sprintf("select %s where pg_catalog.pg_backend_pid() operator(pg_catalog.=) %d", SetSessionSearchPath, conn.PID())
	results, err := conn.Exec(ctx, text).ReadAll()
	if err != nil {
		return fmt.Errorf("setting the search_path: %w", err)
	}
	conn.CustomData()[hasSearchPathKey] = len(results[0].Rows) > 0
	return nil
}

// Database is a connection or a connection pool. If it leads to a pooler in transaction mode, it must use [pgx.QueryExecModeExec], because
// in the other modes PostgreSQL parses a statement before the search_path is set.
type Database interface {
	SendBatch(ctx context.Context, batch *pgx.Batch) pgx.BatchResults
}

// WithoutJIT returns a Database whose statements PostgreSQL does not compile. Use it for a statement whose cost is
// estimated far too high, because compiling can take a hundred times as long as executing it.
func WithoutJIT(db Database) Database { return withoutJIT{db} }

type withoutJIT struct{ db Database }

func (w withoutJIT) SendBatch(ctx context.Context, batch *pgx.Batch) pgx.BatchResults {
	extended := &pgx.Batch{}
	extended.Queue("select pg_catalog.set_config('jit', 'off', true)")
	extended.QueuedQueries = append(extended.QueuedQueries, batch.QueuedQueries...)
	return w.db.SendBatch(ctx, extended)
}

// Query executes a statement, and calls read with its rows. Unless [SetSearchPath] has done so for the session, Query first sets the
// search_path, in the same transaction and the same round trip.
func Query(ctx context.Context, db Database, text string, args pgx.StrictNamedArgs, read func(pgx.Rows) error) error {
	batch := &pgx.Batch{}
	if conn, ok := db.(*pgx.Conn); !ok || conn.PgConn().CustomData()[hasSearchPathKey] != true {
		batch.Queue("select " + SetLocalSearchPath)
	}
	batch.Queue(text, args).Query(read)
	err := db.SendBatch(ctx, batch).Close()
	if err != nil && ctx.Err() != nil {
		return ctx.Err() // after a timeout, pgx sometimes says only that the connection is closed
	}
	return err
}

// QueryAll is like [Query], but returns the rows, each converted by rowTo.
func QueryAll[T any](ctx context.Context, db Database, text string, args pgx.StrictNamedArgs, rowTo pgx.RowToFunc[T]) (list []T, err error) {
	err = Query(ctx, db, text, args, func(rows pgx.Rows) (err error) {
		list, err = pgx.CollectRows(rows, rowTo)
		return err
	})
	return list, err
}

// QueryOne is like [QueryAll], but returns only the first row. If there is none, the error is [pgx.ErrNoRows].
func QueryOne[T any](ctx context.Context, db Database, text string, args pgx.StrictNamedArgs, rowTo pgx.RowToFunc[T]) (row T, err error) {
	list, err := QueryAll(ctx, db, text, args, rowTo)
	if err != nil {
		return row, err
	}
	if len(list) == 0 {
		return row, pgx.ErrNoRows
	}
	return list[0], nil
}

// ErrorCode returns the code of an error that PostgreSQL has sent (appendix A of its manual), and "" for other errors.
func ErrorCode(err error) string {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pgErr.Code
	}
	return ""
}
