// Package admin lets operators, the people on call, see the status of the outbox and its relays, and work with events: list them, show what
// happened to each, redeliver them (send them again), correct or discard them. It does not print anything; the commands, the HTTP API and
// the operations page show the results.
//
// The package changes events only through SQL functions of the schema, which can also be called with psql. These functions do not change an
// event that a relay has claimed, and they record each change in the audit table.
package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox-relay/outbox-relay/sql"
)

// Outbox gives operators access to the events of one schema. Several goroutines may use it if its database allows that, as a pool does.
type Outbox struct {
	Name string // the value of --outbox in suggested commands; empty if they need none

	db     sql.Database
	sql    *sql.OperatorStatements
	schema string
}

// New returns the Outbox of a schema. It does not use the database yet.
func New(db sql.Database, schema string) *Outbox {
	return &Outbox{db: db, sql: sql.ForOperators(schema), schema: schema}
}

// databaseTime returns the current time of the database's clock, which also sets created_at and the other times of events.
func (o *Outbox) databaseTime(ctx context.Context) (now time.Time, err error) {
	if now, err = queryRow(ctx, o, "select clock_timestamp()", nil, pgx.RowTo[time.Time]); err != nil {
		return now, fmt.Errorf("reading the database's clock: %w", o.explain(ctx, err))
	}
	return now, nil
}

// query runs a statement and returns its rows, each converted by readRow.
func query[T any](ctx context.Context, o *Outbox, statement string, args pgx.StrictNamedArgs, readRow pgx.RowToFunc[T]) ([]T, error) {
	return sql.QueryAll(ctx, o.db, statement, args, readRow)
}

// queryRow runs a statement and returns its first row, converted by readRow. If there is none, the error is pgx.ErrNoRows.
func queryRow[T any](ctx context.Context, o *Outbox, statement string, args pgx.StrictNamedArgs, readRow pgx.RowToFunc[T]) (T, error) {
	return sql.QueryOne(ctx, o.db, statement, args, readRow)
}

// explain returns an error that says what to do, if err is a common error of PostgreSQL. Otherwise, it returns err. Appendix A of
// PostgreSQL's manual lists the error codes.
func (o *Outbox) explain(ctx context.Context, err error) error {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return err
	}
	switch pgErr.Code {
	case "3F000", "42P01", "42883", "42703": // invalid_schema_name, undefined_table, _function, _column
		return &sql.SchemaError{Schema: o.schema}
	case "22023": // invalid_parameter_value, from a function of the outbox; its message says enough
		return errors.New(pgErr.Message)
	}
	return o.explainPrivilege(ctx, err)
}

// explainPrivilege adds a remedy to err if the role lacks a privilege. Otherwise, it returns err.
func (o *Outbox) explainPrivilege(ctx context.Context, err error) error {
	if sql.ErrorCode(err) != "42501" { // insufficient_privilege
		return err
	}
	role, roleErr := queryRow(ctx, o, "select quote_ident(current_user)", nil, pgx.RowTo[string])
	if roleErr != nil {
		role = "ROLE"
	}
	// err is not wrapped, so that a caller does not add a second remedy.
	return fmt.Errorf("%s: this needs the privileges of operators, which reach all outboxes. If %s is no tenant: grant outbox_operator to %[2]s. "+
		"If it has that role already, the outbox lacks its grants: as the schema's owner run the SQL that `outbox-relay migrate --grants` prints, "+
		"with the same --schema, and for a tenant's outbox with --tenant NAME", err.Error(), role)
}
