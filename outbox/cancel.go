package outbox

import (
	"context"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// CancelResult is the answer of [Cancel].
type CancelResult string

// The answers of [Cancel].
const (
	Cancelled CancelResult = "cancelled" // the event was not sent, and never will be if the transaction commits
	TooLate   CancelResult = "too late"  // the event's time has come, so it may have been sent; nothing was changed
	Unknown   CancelResult = "unknown"   // the outbox has no such event, or has deleted it after the retention
)

// Cancel cancels a scheduled event in a pgx transaction. id is the ID that you gave the [Event]. If the result is Cancelled, the event is
// DISCARDED after the commit; after a rollback it is sent. A repeated call returns Cancelled again.
//
// Cancel waits if another open transaction has cancelled the event. The role needs the privilege to execute the SQL function cancel, which
// outbox_writer has. After an error the result is empty, and the transaction can only be rolled back.
func Cancel(ctx context.Context, tx pgx.Tx, id uuid.UUID) (CancelResult, error) {
	return Default.Cancel(ctx, tx, id)
}

// CancelSQL is like [Cancel], for a transaction of database/sql.
func CancelSQL(ctx context.Context, tx SQLTx, id uuid.UUID) (CancelResult, error) {
	return Default.CancelSQL(ctx, tx, id)
}

// Cancel is like the function [Cancel], for an outbox in schema s.
func (s Schema) Cancel(ctx context.Context, tx pgx.Tx, id uuid.UUID) (CancelResult, error) {
	return readCancelResult(tx.QueryRow(ctx, s.cancelStatement(), id.String()), id)
}

// CancelSQL is like the function [CancelSQL], for an outbox in schema s.
func (s Schema) CancelSQL(ctx context.Context, tx SQLTx, id uuid.UUID) (CancelResult, error) {
	return readCancelResult(tx.QueryRowContext(ctx, s.cancelStatement(), id.String()), id)
}

func (s Schema) cancelStatement() string {
	return "select " + pgx.Identifier{string(s), "cancel"}.Sanitize() + "($1)"
}

func readCancelResult(row pgx.Row, id uuid.UUID) (result CancelResult, err error) {
	if err := row.Scan((*string)(&result)); err != nil {
		return "", fmt.Errorf("cancelling event %s: %w", id, err)
	}
	return result, nil
}
