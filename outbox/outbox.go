// Package outbox adds events to the outbox table in the transaction that changes your data, so that either both are committed, or neither.
// The relay then publishes each committed event to RabbitMQ at least once, always with the same id. The package itself does not connect to
// RabbitMQ.
//
//	tx, err := pool.Begin(ctx)
//	…
//	_, err = tx.Exec(ctx, "update payments set state = 'captured' where id = $1", id)
//	…
//	err = outbox.Enqueue(ctx, tx, outbox.Event{
//		AggregateType: "payment", AggregateID: id, EventType: "payment.captured", Payload: payload,
//	})
//	…
//	err = tx.Commit(ctx)
//
// If PostgreSQL returns an error, the transaction can only be rolled back. If one of the package's own checks fails, the transaction is
// unchanged, and can still be committed.
//
// Consumers can use package inbox to handle each event once.
//
// `outbox-relay migrate` creates the table. The role of your service needs only the privilege INSERT on it (docs/setup.md).
package outbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Schema is the name of the database schema that contains the outbox. The package's functions use Default; use the methods of the same
// names if the outbox is in another schema.
type Schema string

// Default is the schema that `outbox-relay migrate` creates if --schema is not set.
const Default Schema = "outbox"

// Enqueue adds events to the outbox in a pgx transaction. It needs one round trip to the database.
func Enqueue(ctx context.Context, tx pgx.Tx, events ...Event) error {
	return Default.Enqueue(ctx, tx, events...)
}

// SQLTx is a transaction of database/sql: a *[sql.Tx], or a wrapper such as *sqlx.Tx or gorm.Tx.
type SQLTx interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	// Commit is never called. It keeps callers from passing a *sql.DB, which would work outside of their transaction.
	Commit() error
}

// EnqueueSQL adds events to the outbox in a transaction of database/sql. It needs one round trip to the database for every 64 events.
func EnqueueSQL(ctx context.Context, tx SQLTx, events ...Event) error {
	return Default.EnqueueSQL(ctx, tx, events...)
}

// Enqueue is like the function [Enqueue], for an outbox in schema s.
func (s Schema) Enqueue(ctx context.Context, tx pgx.Tx, events ...Event) error {
	rows, err := allInsertArgs(ctx, events)
	if err != nil {
		return err
	}
	var batch pgx.Batch
	statement := s.insertStatement(1)
	for _, row := range rows {
		batch.Queue(statement, row...)
	}
	return s.explainError(tx.SendBatch(ctx, &batch).Close())
}

// maxEventsPerInsert is the maximum number of events that EnqueueSQL inserts with one statement. It is small, because the statement is
// different for each number of events, and the database driver may cache all these statements.
const maxEventsPerInsert = 64

// EnqueueSQL is like the function [EnqueueSQL], for an outbox in schema s.
func (s Schema) EnqueueSQL(ctx context.Context, tx SQLTx, events ...Event) error {
	rows, err := allInsertArgs(ctx, events)
	if err != nil {
		return err
	}
	for chunk := range slices.Chunk(rows, maxEventsPerInsert) {
		if _, err := tx.ExecContext(ctx, s.insertStatement(len(chunk)), slices.Concat(chunk...)...); err != nil {
			return s.explainError(err)
		}
	}
	return nil
}

// insertStatement returns the statement that inserts the given number of events.
func (s Schema) insertStatement(eventCount int) string {
	const plainColumns = 14 // number of columns before available_at; they have one parameter each, and available_at has two
	const parametersPerEvent = plainColumns + 2
	const columns = "id, aggregate_type, aggregate_id, event_type, payload, content_type, headers, routing_key, exchange, ordering_key, bulk, " +
		"payload_bytes, properties, mandatory, available_at"
	var b strings.Builder
	fmt.Fprintf(&b, "insert into %s (%s) values ", pgx.Identifier{string(s), "events"}.Sanitize(), columns)
	for i := range eventCount {
		if i > 0 {
			b.WriteString(", ")
		}
		b.WriteByte('(')
		first := 1 + i*parametersPerEvent // the event's first parameter is $first
		for p := range plainColumns {
			fmt.Fprintf(&b, "$%d, ", first+p)
		}
		fmt.Fprintf(&b, "coalesce($%d::timestamptz, now()) + make_interval(secs => $%d)", first+plainColumns, first+plainColumns+1)
		b.WriteByte(')')
	}
	return b.String()
}

// explainError adds an explanation to an error from PostgreSQL, and says how to solve common problems. The error codes are listed in
// appendix A of PostgreSQL's documentation.
func (s Schema) explainError(err error) error {
	var pg *pgconn.PgError
	ok := errors.As(err, &pg)
	switch {
	case err == nil:
		return nil
	case ok && (pg.Code == "3F000" || pg.Code == "42P01"): // invalid_schema_name, undefined_table
		return fmt.Errorf("schema %q has no outbox: run `outbox-relay migrate` (with the same --schema): %w", string(s), err)
	case ok && pg.Code == "23505": // unique_violation
		return fmt.Errorf("an event with this ID is already in the outbox: %w", err)
	}
	return fmt.Errorf("enqueueing events: %w", err)
}
