package scanner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox-relay/outbox-relay/internal/chans"
)

const (
	// statementTimeout is the default timeout of a statement. If it takes longer, its connection is probably dead.
	statementTimeout = 15 * time.Second
	// maxLockedPause is the longest time between two attempts of a statement while its table is locked.
	maxLockedPause = 500 * time.Millisecond
)

// namedArgs contains the arguments of a statement by their names.
type namedArgs = pgx.StrictNamedArgs

// queryFunc executes the statement text with args, and calls read with the rows.
type queryFunc = func(ctx context.Context, text string, args namedArgs, read func(pgx.Rows) error) error

// query returns a function that executes statements of a kind, which skip locked rows. If a statement fails because
// another session has locked the whole table, as a migration does, the function repeats it until the lock is gone or
// the time is over. In between, it leaves the connection to other outboxes.
func (s *Scanner) query(k kind) queryFunc {
	return func(ctx context.Context, text string, args namedArgs, read func(pgx.Rows) error) error {
		ctx, cancel := withDefaultTimeout(ctx)
		defer cancel()
		return retryWhileLocked(ctx, func() error { return s.queryOnce(k)(ctx, text, args, read) })
	}
}

func retryWhileLocked(ctx context.Context, query func() error) error {
	for pause := lockTimeout; ; pause = min(2*pause, maxLockedPause) {
		err := query()
		if isRetryCutShort := err != nil && ctx.Err() != nil && pause > lockTimeout; !isLockTimeout(err) && !isRetryCutShort {
			return err
		}
		if !chans.Sleep(ctx, pause, nil) {
			return fmt.Errorf("%w: %w", errTableLocked, ctx.Err())
		}
	}
}

// queryOnce is like query, but its function returns an error if the statement has to wait for a lock.
func (s *Scanner) queryOnce(k kind) queryFunc {
	return func(ctx context.Context, text string, args namedArgs, read func(pgx.Rows) error) error {
		ctx, cancel := withDefaultTimeout(ctx)
		defer cancel()
		return s.db.use(ctx, s.slotRequest(k), func(conn *pgx.Conn, isAway bool) error {
			return s.queryOn(ctx, conn, isAway, text, args, read)
		})
	}
}

// slotRequest returns the request for a statement of this outbox.
func (s *Scanner) slotRequest(k kind) slotRequest {
	if k == kindHeartbeat { // these must not wait for their home, and their plans are small enough for each connection
		return slotRequest{kind: k}
	}
	return slotRequest{kind: k, home: s.db.homeOf(s.opts.Schema)}
}

// queryOn executes a statement on conn. If isAway is true, PostgreSQL does not keep its plan.
func (s *Scanner) queryOn(ctx context.Context, conn *pgx.Conn, isAway bool, text string, args namedArgs, read func(pgx.Rows) error) error {
	text, values, err := s.bind(ctx, text, args)
	if err != nil {
		return err
	}
	if isAway || s.db.behindPooler.Load() {
		return s.queryUnprepared(ctx, conn, text, values, read)
	}
	rows, err := conn.Query(ctx, text, values...)
	if err != nil {
		return err
	}
	return readAndClose(rows, read)
}

// withDefaultTimeout returns a context that ends after statementTimeout, unless ctx has a deadline of its own.
func withDefaultTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, hasDeadline := ctx.Deadline(); hasDeadline {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, statementTimeout)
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
		names := pgx.NamedArgs{}
		for name := range args {
			names[name] = name
		}
		numbered, inOrder, err := names.RewriteQuery(ctx, nil, text, nil)
		if err != nil || slices.Contains(inOrder, nil) {
			return "", nil, cmp.Or(err, errors.New("a parameter of the statement has no argument"))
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

// column returns one value for each item, as an array that pgx can encode without reflection. It is never nil, which would be NULL.
func column[T, V any](items []T, value func(T) V) pgtype.FlatArray[V] {
	values := make(pgtype.FlatArray[V], len(items))
	for i, item := range items {
		values[i] = value(item)
	}
	return values
}

func pgUUID(id uuid.UUID) pgtype.UUID { return pgtype.UUID{Bytes: id, Valid: true} }
