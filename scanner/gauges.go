package scanner

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

// Gauges are the Prometheus metrics whose values are read from the database.
type Gauges struct {
	Events                      map[event.Status]int64 // number of events by status; that of PUBLISHED is an estimate
	OldestPendingAgeSeconds     *float64               // age of the oldest due event that is neither paused nor bulk; nil if there is none
	OldestBulkAgeSeconds        *float64               // age of the oldest due event that waits for capacity; nil if there is none
	OldestPauseAgeSeconds       *float64               // age of the oldest pause; nil if there is none
	OldestTransactionAgeSeconds *float64               // age of the oldest open transaction; nil if the database role can't see any
	KeysHeldByDead              int64                  // number of ordering keys whose events wait for a DEAD event
}

// maxCountedKeys is the maximum number of ordering keys with held events that ReadGauges looks at.
const maxCountedKeys = 5000

// ReadGauges reads the metrics. It takes a few milliseconds, or up to a few hundred if very many events wait.
func (s *Scanner) ReadGauges(ctx context.Context) (g Gauges, err error) {
	args := pgx.StrictNamedArgs{"max_counted": s.maxCounted, "max_keys": maxCountedKeys}
	err = s.query(ctx, s.statements.Gauges, args, func(rows pgx.Rows) (err error) {
		g, err = pgx.CollectOneRow(rows, pgx.RowToStructByName[Gauges])
		return err
	})
	if err != nil {
		return g, fmt.Errorf("counting events for monitoring: %w", err)
	}
	return g, nil
}
