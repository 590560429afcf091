package scanner

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype/zeronull"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Gauges are the Prometheus metrics whose values are read from the database.
type Gauges struct {
	Events                      map[event.Status]int64 // number of events by status; that of PUBLISHED is an estimate
	OldestPendingAgeSeconds     zeronull.Float8        // age of the oldest due event that is neither paused nor bulk; 0 if there is none
	OldestBulkAgeSeconds        zeronull.Float8        // age of the oldest due event that waits for capacity; 0 if there is none
	OldestPauseAgeSeconds       zeronull.Float8        // age of the oldest pause; 0 if there is none
	OldestTransactionAgeSeconds zeronull.Float8        // age of the oldest open transaction; 0 if the database role can't see any
	KeysHeldByDead              int64                  // number of ordering keys whose events wait for a DEAD event
}

// maxCountedKeys is the maximum number of ordering keys with held events that ReadGauges looks at.
const maxCountedKeys = 5000

// ReadGauges reads the metrics. It takes a few milliseconds, or up to a few hundred if very many events wait.
func (s *Scanner) ReadGauges(ctx context.Context) (Gauges, error) {
	args := pgx.StrictNamedArgs{"max_counted": s.maxCounted, "max_keys": maxCountedKeys}
	rows, err := queryAll(ctx, s.query(kindMonitoring), pgx.RowToStructByName[Gauges], s.statements.Gauges, args)
	if err != nil {
		return Gauges{}, fmt.Errorf("counting events for monitoring: %w", err)
	}
	return rows[0], nil
}

// ConsumerGauge is the number of events of one consumer that are in one state.
type ConsumerGauge struct {
	Consumer     string
	State        string // failing, waiting or given_up
	Events       int64
	IsLowerBound bool // whether there were too many rows to count them all
}

// ReadConsumerGauges counts the failures in the inbox. It returns no gauges and no error if the database role may not
// read the inbox. It fails after lockTimeout if a consumer has locked the inbox.
func (s *Scanner) ReadConsumerGauges(ctx context.Context) (gauges []ConsumerGauge, err error) {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	err = s.db.use(ctx, s.slotRequest(kindMonitoring), func(conn *pgx.Conn, _ bool) error {
		// These statements are rare, so PostgreSQL need not keep their plans for each of many outboxes.
		query := func(ctx context.Context, text string, args namedArgs, read func(pgx.Rows) error) error {
			return s.queryOn(ctx, conn, true, text, args, read)
		}
		args := namedArgs{"schema": s.opts.Schema}
		access, err := queryAll(ctx, query, pgx.RowToStructByName[sql.InboxAccess], sql.ForDatabase().CheckInboxAccess, args)
		if err != nil || !access[0].MayCount {
			return err
		}
		gauges, err = queryAll(ctx, query, pgx.RowToStructByName[ConsumerGauge], s.statements.CountConsumerEvents, nil)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("counting the failures of consumers: %w", err)
	}
	return gauges, nil
}

// CountBacklog returns the number of events that are due or FAILED, but at most event.MaxBacklog. It counts as a part of the last Scan,
// like FindParked.
func (s *Scanner) CountBacklog(ctx context.Context) (int, error) {
	rows, err := queryAll(ctx, s.querySlowly, pgx.RowTo[int], s.statements.CountBacklog, pgx.StrictNamedArgs{"max_counted": event.MaxBacklog})
	if err != nil {
		return 0, fmt.Errorf("counting the backlog: %w", err)
	}
	return rows[0], nil
}
