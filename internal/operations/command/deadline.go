package command

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// statementTimeout is the time after which a command gives up one of many outboxes, if PostgreSQL has not answered a statement. The work on an
// outbox has no timeout as a whole, because a redelivery at a rate can take hours. A command for a single outbox waits for as long as it takes,
// because it holds up no other.
const statementTimeout = 30 * time.Second

// statementDeadline gives each statement of a connection the statementTimeout. It is a tracer for pgx, which runs the statement with the
// context that the tracer returns. PostgreSQL's own statement_timeout would not do, because a frozen server does not enforce it.
type statementDeadline struct{}

// cancelKey is the key with which the context of a statement contains its context.CancelFunc.
type cancelKey struct{}

func beginDeadline(ctx context.Context) context.Context {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	return context.WithValue(ctx, cancelKey{}, cancel)
}

func endDeadline(ctx context.Context) { ctx.Value(cancelKey{}).(context.CancelFunc)() }

// TraceQueryStart implements [pgx.QueryTracer].
func (statementDeadline) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return beginDeadline(ctx)
}

// TraceQueryEnd implements [pgx.QueryTracer].
func (statementDeadline) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryEndData) {
	endDeadline(ctx)
}

// TraceBatchStart implements [pgx.BatchTracer].
func (statementDeadline) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return beginDeadline(ctx)
}

// TraceBatchQuery implements [pgx.BatchTracer].
func (statementDeadline) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}

// TraceBatchEnd implements [pgx.BatchTracer].
func (statementDeadline) TraceBatchEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchEndData) {
	endDeadline(ctx)
}

// explainTimeout adds the possible causes to err if a statement has timed out. Otherwise it returns err.
func explainTimeout(err error) error {
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return fmt.Errorf("%w; PostgreSQL did not answer in time, but may still execute the statement: the server is frozen or busy, "+
		"or a session holds a lock (see pg_locks)", err)
}
