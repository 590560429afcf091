package doctor

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/sql"
)

// The checks return a Warning if one of these limits is exceeded. Tests lower them.
var (
	maxTransactionAge          = 5 * time.Minute // how long a transaction may be open
	maxLaterTransactions int64 = 1_000_000       // how many transactions may begin while one is open
	maxDeadRows          int64 = 100_000         // how many dead rows the table may have; more are allowed if there are even more live rows
)

// checkDeadRows checks whether the table has too many dead rows, by PostgreSQL's estimates.
func (c *checker) checkDeadRows(ctx context.Context, check string) error {
	table, err := sql.QueryOne(ctx, c.conn, c.statements.DoctorTable, nil, pgx.RowToStructByName[struct {
		LiveRows, DeadRows int64
		LastAutovacuum     *time.Time
	}])
	if err != nil {
		return err
	}
	text := fmt.Sprintf("%d dead, %d live", table.DeadRows, table.LiveRows)
	if table.LastAutovacuum != nil {
		text += "; last autovacuum " + table.LastAutovacuum.UTC().Format(time.RFC3339)
	}
	if table.DeadRows > max(maxDeadRows, table.LiveRows) {
		c.warn(check, text, setup.Remedy{
			Text: "autovacuum is too slow, or is held back by a transaction (see below); to clean up once", Statement: "vacuum " + c.qualified("events"),
		})
	} else {
		c.ok(check, "%s", text)
	}
	return nil
}

// vacuumBlocker is something that keeps vacuum from removing dead rows, such as an open transaction.
type vacuumBlocker struct {
	Kind              string   // "pid" for a session, or a key of vacuumRemedies
	Name              string   // the pid of a session, or the name of a prepared transaction, replication slot or standby
	RoleOrState       string   // the database role; for a replication slot, "active" or "unused"
	Activity          string   // state and query of a session; for the other kinds, a description
	LaterTransactions *int64   // number of transactions that have begun after it; nil if unknown
	AgeSeconds        *float64 // how long the transaction has been open; nil if unknown
}

var vacuumRemedies = map[string]string{
	"prepared transaction": "have its transaction manager end it; only that knows whether it has to be committed or rolled back",
	"replication slot": "start its standby or subscriber; drop the slot (pg_drop_replication_slot) only if that is gone for good, because it could " +
		"never catch up afterwards",
	"standby": "end the long query on the standby, or set hot_standby_feedback to off there",
}

// checkVacuum looks for transactions that are open for too long, and for other things that keep vacuum from removing dead rows.
func (c *checker) checkVacuum(ctx context.Context, check string) error {
	blockers, err := query[vacuumBlocker](ctx, c, c.statements.DoctorHolders)
	before := len(c.findings)
	for _, b := range blockers {
		text, age := fmt.Sprintf("%s %s (%s)", b.Kind, b.Name, b.RoleOrState), time.Duration(0)
		if b.AgeSeconds != nil {
			age = event.ToDuration(*b.AgeSeconds)
			text += ", open for " + age.Round(time.Second).String()
		}
		remedy := advise(vacuumRemedies[b.Kind])
		if b.Kind == "pid" {
			remedy = endSession(b.Name)
		}
		if age > maxTransactionAge || b.LaterTransactions != nil && *b.LaterTransactions >= maxLaterTransactions {
			c.warn(check, text+" keeps vacuum from removing deleted rows: "+b.Activity, remedy)
		}
	}
	if err == nil && len(c.findings) == before {
		c.ok(check, "nothing has held back vacuum for longer than %s", maxTransactionAge)
	}
	return err
}
