package scanner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
)

// namedArgs contains the arguments of a statement by their names. It is an error if one is missing, or is not used.
type namedArgs = pgx.StrictNamedArgs

// queryFunc executes the statement text with args, and calls read with the rows.
type queryFunc = func(ctx context.Context, text string, args namedArgs, read func(pgx.Rows) error) error

// query executes a statement that skips locked rows. If the statement fails because another session has locked the whole table, as a
// migration does, query repeats it until the lock is gone or ctx is done.
func (s *Scanner) query(ctx context.Context, text string, args namedArgs, read func(pgx.Rows) error) error {
	for wasLocked := false; ; wasLocked = true {
		err := s.queryOnce(ctx, text, args, read)
		if wasLocked && err != nil && ctx.Err() != nil {
			return fmt.Errorf("%w: %w", errTableLocked, ctx.Err())
		}
		if wasLocked && err == nil {
			s.usage.isLocked.Store(false)
		}
		if !isLockTimeout(err) {
			return err
		}
		s.usage.isLocked.Store(true)
		if !s.db.hasTimeForLock(ctx) {
			<-ctx.Done()
		}
	}
}

// hasTimeForLock reports whether ctx lasts longer than the lock timeout. If ctx ends during a statement, pgx closes the connection.
func (d *Database) hasTimeForLock(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return !ok || time.Until(deadline) >= d.lockTimeout*3/2
}

// queryOnce executes a statement. If another session has locked one of the rows that the statement changes, queryOnce returns an error.
func (s *Scanner) queryOnce(ctx context.Context, text string, args namedArgs, read func(pgx.Rows) error) error {
	text, values, err := s.bind(ctx, text, args)
	if err != nil {
		return err
	}
	return s.withConn(ctx, func(conn *pgx.Conn) error { return s.queryOn(ctx, conn, text, values, read) })
}

// queryOn executes a statement on conn.
func (s *Scanner) queryOn(ctx context.Context, conn *pgx.Conn, text string, values []any, read func(pgx.Rows) error) (err error) {
	d := s.db
	if d.behindPooler.Load() {
		err = s.queryBehindPooler(ctx, conn, text, values, read)
	} else {
		var rows pgx.Rows
		if rows, err = conn.Query(ctx, text, values...); err == nil {
			err = readAndClose(rows, read)
		}
	}
	// If the server has become a standby, it refuses to write, but keeps its connections. Close them, because new connections lead to the
	// primary.
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && pgErr.Code == "25006" { // read_only_sql_transaction
		d.presence.readOnlyAt.Store(new(time.Now()))
		d.resetPool()
	}
	return err
}

// numberedStatement is a statement whose named parameters were replaced by $1, $2 and so on.
type numberedStatement struct {
	text  string
	names []any // the name of each parameter, as a string
}

// bind returns a statement with numbered parameters, and the values for them. pgx can do that, too, but would parse the statement each time.
func (s *Scanner) bind(ctx context.Context, text string, args namedArgs) (string, []any, error) {
	cached, ok := s.numbered.Load(text)
	if !ok {
		names := namedArgs{}
		for name := range args {
			names[name] = name
		}
		numbered, inOrder, err := names.RewriteQuery(ctx, nil, text, nil)
		if err != nil {
			return "", nil, err
		}
		cached = numberedStatement{numbered, inOrder}
		s.numbered.Store(text, cached)
	}
	statement := cached.(numberedStatement)
	values := make([]any, len(statement.names))
	for i, name := range statement.names {
		values[i] = args[name.(string)]
	}
	return statement.text, values, nil
}

// readAndClose calls read with the rows, closes them, and returns the first error.
func readAndClose(rows pgx.Rows, read func(pgx.Rows) error) error {
	defer rows.Close()
	if err := read(rows); err != nil {
		return err
	}
	rows.Close()
	return rows.Err()
}

// exec executes a statement, and returns the number of rows that it changed.
func exec(ctx context.Context, query queryFunc, text string, args namedArgs) (changed int64, err error) {
	err = query(ctx, text, args, func(rows pgx.Rows) error {
		rows.Close()
		changed = rows.CommandTag().RowsAffected()
		return rows.Err()
	})
	return changed, err
}

// queryAll executes a statement, and returns its rows, which it reads with rowTo.
func queryAll[T any](ctx context.Context, query queryFunc, rowTo pgx.RowToFunc[T], text string, args namedArgs) (list []T, err error) {
	err = query(ctx, text, args, func(rows pgx.Rows) (err error) {
		list, err = pgx.CollectRows(rows, rowTo)
		return err
	})
	return list, err
}

// rowToID reads a row that contains only the id of an event.
func rowToID(row pgx.CollectableRow) (id uuid.UUID, err error) {
	err = row.Scan((*[16]byte)(&id))
	return id, err
}

// uuids is a list of ids that pgx can encode without reflection, which took a ninth of the relay's CPU time under load.
type uuids = pgtype.FlatArray[pgtype.UUID]

func pgUUID(id uuid.UUID) pgtype.UUID { return pgtype.UUID{Bytes: id, Valid: true} }

// pgUUIDs converts ids for pgx. The result is never nil, because pgx would send nil as NULL.
func pgUUIDs(ids []uuid.UUID) uuids {
	list := make(uuids, len(ids))
	for i, id := range ids {
		list[i] = pgUUID(id)
	}
	return list
}
