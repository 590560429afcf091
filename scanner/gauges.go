package scanner

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

// maxCounted is the maximum number of PENDING events that ReadGauges counts. If there are more, it returns an estimate.
const maxCounted = 50_000

// ReadGauges counts the ordering keys whose events wait for a DEAD event. It checks at most maxCheckedKeys keys, so the count may be too low.
const maxCheckedKeys = 5000

// Gauges are the Prometheus metrics whose values are read from the database.
type Gauges struct {
	Events                      map[event.Status]int64 // number of events by status; that of PUBLISHED is an estimate
	OldestPendingAgeSeconds     *float64               // age of the oldest event that is due but not PUBLISHED; nil if there is none
	OldestTransactionAgeSeconds *float64               // age of the oldest open transaction; nil if the database role can't see any
	KeysHeldByDead              int64                  // number of ordering keys whose events wait for a DEAD event
}

// ReadGauges reads the metrics. It takes a few milliseconds, or up to about a hundred if many events or ordering keys wait.
// This is also true if the table is large, or if vacuum can't remove its dead rows.
func (s *Scanner) ReadGauges(ctx context.Context) (g Gauges, err error) {
	var published int64
	args := []any{maxCounted, s.lowestUnpublished.Load(), maxCheckedKeys, s.dueFrontier.lookback()}
	err = s.query(ctx, s.statements.Gauges, args, func(rows pgx.Rows) error {
		if !rows.Next() {
			return rows.Err()
		}
		return rows.Scan(&g.Events, &published, &g.OldestPendingAgeSeconds, &g.OldestTransactionAgeSeconds, &g.KeysHeldByDead)
	})
	if err != nil {
		return g, fmt.Errorf("counting events for monitoring: %w", err)
	}
	g.Events[event.Published] = published
	return g, nil
}
