package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// AuditEntry is a row of the audit table: a change by an operator. If an operator changes many events at once, there is
// one entry for each batch of them.
type AuditEntry struct {
	ID        int64
	At        time.Time
	Action    string      // redeliver, correct, discard, pause or resume
	EventType *string     // the type that was paused or resumed; nil for the whole outbox, and for other actions
	DBUser    string      // the operator's database role
	OSUser    *string     // the operator's user name on the client machine; nil if it is unknown
	Reason    string      // why the operator changed the events
	Queue     *string     // the queue, if the events were redelivered to only one; otherwise nil
	Events    int         // number of changed events
	EventIDs  []uuid.UUID // ids of the first maxAuditIDs changed events
}

// maxAuditIDs is the maximum number of ids in AuditEntry.EventIDs.
const maxAuditIDs = 20

// Audit returns up to limit changes by operators, the newest first. before is the ID of the last entry on the previous page, or 0 for the
// first page.
func (o *Outbox) Audit(ctx context.Context, before int64, limit int) ([]AuditEntry, error) {
	args := pgx.StrictNamedArgs{"before": before, "max_entries": limit, "max_ids": maxAuditIDs}
	entries, err := query(ctx, o, o.sql.ListAudit, args, pgx.RowToStructByName[AuditEntry])
	if err != nil {
		return nil, fmt.Errorf("reading the changes by operators: %w", o.explain(ctx, err))
	}
	return entries, nil
}
