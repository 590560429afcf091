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

// ReadGauges reads the metrics. It takes a few milliseconds, or up to about a hundred if very many events wait. Held events are counted by
// Sweep, so their part is as old as its last pass.
func (s *Scanner) ReadGauges(ctx context.Context) (g Gauges, err error) {
	var published int64
	args := namedArgs{"max_counted": s.maxCounted}
	err = s.query(ctx, s.statements.Gauges, args, func(rows pgx.Rows) error {
		if !rows.Next() {
			return rows.Err()
		}
		return rows.Scan(columns{
			"events": &g.Events, "published": &published,
			"oldest_pending_age": &g.OldestPendingAgeSeconds, "oldest_transaction_age": &g.OldestTransactionAgeSeconds,
			"oldest_bulk_age": &g.OldestBulkAgeSeconds, "oldest_pause_age": &g.OldestPauseAgeSeconds,
		}.targets(rows)...)
	})
	if err != nil {
		return g, fmt.Errorf("counting events for monitoring: %w", err)
	}
	g.Events[event.Published] = published
	return g, nil
}
