// Package inbox makes the effect of an event happen only once, even if RabbitMQ delivers the event more than once. The package saves the id
// of the event in the same transaction as the effect. So if the id is already saved, the effect has already happened.
//
// A service that already has a RabbitMQ consumer needs only FirstSeen:
//
//	first, err := inbox.FirstSeen(ctx, tx, "billing", eventID)
//	if err != nil {
//		return err // roll back; do not acknowledge
//	}
//	if first {
//		… // the effect, in tx
//	}
//	… // commit, and then acknowledge
//
// Consumer is a complete RabbitMQ consumer. It calls FirstSeen, acknowledges after the commit, retries, and sends events that can't be
// handled to a dead-letter exchange. The folder examples/service contains a service that uses it.
//
// A rollback does not undo an effect outside of the database, such as a payment at a bank. Such an effect needs an idempotency key, or a
// check before each retry whether it has already happened; examples/payments shows both.
//
// `outbox-relay migrate` creates the inbox tables. They must be in the same database as the data that the effects change. The outbox may be
// in another database. The package does not depend on the relay or on package outbox.
package inbox

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// Schema is the name of the database schema that contains the inbox. The package's functions use Default; use the methods of the same names
// if the inbox is in another schema.
type Schema string

// Default is the schema that `outbox-relay migrate` creates if --schema is not set.
const Default Schema = "outbox"

// FirstSeen saves the id of an event in the inbox, and reports whether the event is new to the consumer. If FirstSeen returns true, apply
// the event's effect in the same transaction. If a second transaction calls FirstSeen for the same event, the call waits until the first
// transaction ends. It then returns true only if the first transaction was rolled back.
//
// With an isolation level above READ COMMITTED, PostgreSQL may return a serialization failure (40001) instead of false. If this happens,
// retry the transaction.
func FirstSeen(ctx context.Context, tx pgx.Tx, consumer string, eventID uuid.UUID) (bool, error) {
	return Default.FirstSeen(ctx, tx, consumer, eventID)
}

// SQLTx is a transaction of database/sql: a *[sql.Tx], or a wrapper such as *sqlx.Tx or gorm.Tx.
type SQLTx interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	// Commit is never called. It keeps callers from passing a *sql.DB, which would work outside of their transaction.
	Commit() error
}

// FirstSeenSQL is like [FirstSeen], for a transaction of database/sql.
func FirstSeenSQL(ctx context.Context, tx SQLTx, consumer string, eventID uuid.UUID) (bool, error) {
	return Default.FirstSeenSQL(ctx, tx, consumer, eventID)
}

// FirstSeen is like the function [FirstSeen], for an inbox in schema s.
func (s Schema) FirstSeen(ctx context.Context, tx pgx.Tx, consumer string, eventID uuid.UUID) (first bool, err error) {
	err = tx.QueryRow(ctx, s.callStatement("first_seen($1, $2)"), consumer, eventID).Scan(&first)
	return first, s.explainError(err)
}

// FirstSeenSQL is like the function [FirstSeenSQL], for an inbox in schema s.
func (s Schema) FirstSeenSQL(ctx context.Context, tx SQLTx, consumer string, eventID uuid.UUID) (first bool, err error) {
	err = tx.QueryRowContext(ctx, s.callStatement("first_seen($1, $2)"), consumer, eventID).Scan(&first)
	return first, s.explainError(err)
}

// callStatement returns a statement that calls one of the SQL functions in sql/migration/.
func (s Schema) callStatement(function string) string {
	return "select " + pgx.Identifier{string(s)}.Sanitize() + "." + function
}

// explainError adds an explanation to an error from PostgreSQL. If the inbox does not exist, the explanation says how to create it.
func (s Schema) explainError(err error) error {
	switch {
	case err == nil:
		return nil
	case hasSQLState(err, "3F000", "42883"): // invalid_schema_name, undefined_function
		return fmt.Errorf("schema %q has no inbox: run `outbox-relay migrate` (with the same --schema): %w", string(s), err)
	}
	return fmt.Errorf("querying the inbox: %w", err)
}
