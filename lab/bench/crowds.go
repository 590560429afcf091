package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// crowd is a mishap in which something happens to many events at once. Unlike a disturbance it has an end, and is measured until then.
type crowd struct {
	name   string
	size   int    // number of events
	system system // nil means outbox-relay

	prepare crowdStep // runs before the relay starts; may be nil
	cause   crowdStep // runs while live events are written
	unsent  bool      // whether the events are not published, so that the mishap ends with cause

	timePerEvent time.Duration // replaces drainTimePerEvent, unless it is 0

	alone    bool      // whether to compare the drain with that without live events
	unmarked crowdStep // like cause, but without bulk, for another comparison; may be nil
}

// crowdStep does something to the n events of a crowd, which have the type loadType.
type crowdStep = func(sb *sandbox, ctx context.Context, n int) error

var insertHotKey = insertCrowd("ordering_key", "'key 0'")

// crowds are parts of the scenario day. README.md describes them.
var crowds = []crowd{
	{
		name: "backfill", size: 300_000, cause: insertCrowd("bulk", "true"),
		alone: true, unmarked: insertCrowd("bulk", "false"),
	},
	{name: "backfill-river", size: 300_000, system: riverJobs{}, cause: (*sandbox).insertRiverCrowd},
	{name: "backfill-chunks", size: 200_000, cause: (*sandbox).insertBulkChunks, alone: true},
	{
		name: "backfill-distant", size: 100_000, system: distant{}, cause: insertCrowd("bulk", "true"),
		alone: true, unmarked: insertCrowd("bulk", "false"),
	},
	{name: "due-at-once", size: 200_000, cause: insertCrowd("available_at", "now() + interval '5 seconds'")},
	{name: "due-soon", size: 20_000, cause: insertCrowd("available_at", "now() + interval '3 seconds'")},
	{name: "hot-key", size: 20_000, cause: insertHotKey, timePerEvent: 2 * time.Millisecond},
	{name: "hot-key-snapshot", size: 20_000, prepare: (*sandbox).prepareSnapshot, cause: insertHotKey, timePerEvent: 2 * time.Millisecond},
	{name: "redelivery", size: 100_000, prepare: insertPublished("now()"), cause: (*sandbox).redeliverCrowd},
	{name: "resume", size: 100_000, prepare: (*sandbox).insertPaused, cause: (*sandbox).resumeCrowd},
	{name: "tomorrow", size: 300_000, cause: insertCrowd("available_at", "now() + interval '1 day'"), unsent: true},
	{name: "pruning", size: 300_000, prepare: insertPublished("now() - interval '1 year'"), cause: (*sandbox).awaitPruned, unsent: true},
}

func (sb *sandbox) prepareSnapshot(ctx context.Context, _ int) error { return sb.openSnapshot(ctx) }

func insertCrowd(columns, values string) crowdStep {
	return func(sb *sandbox, ctx context.Context, n int) error {
		return sb.insertRange(ctx, 0, n-1, streamPayloadSize, loadType, columns, values)
	}
}

// insertPublished returns a step that inserts events that were published at the time of an SQL expression.
func insertPublished(at string) crowdStep {
	return insertCrowd("status, waits_for, attempts, created_at, available_at, published_at, finished_at",
		fmt.Sprintf("'PUBLISHED', 'nothing', 1, %[1]s, %[1]s, %[1]s, %[1]s", at))
}

func (sb *sandbox) insertBulkChunks(ctx context.Context, n int) (err error) {
	const chunk = 1000
	for first := 0; first < n && err == nil; first += chunk {
		err = sb.insertRange(ctx, first, min(first+chunk, n)-1, streamPayloadSize, loadType, "bulk", "true")
	}
	return err
}

// redeliverCrowd redelivers the events in steps of the same size as `outbox-relay redeliver` does.
func (sb *sandbox) redeliverCrowd(ctx context.Context, _ int) error {
	rows, _ := sb.db.Query(ctx, "select id from outbox.events where event_type = $1 order by sequence", loadType)
	ids, err := pgx.CollectRows(rows, pgx.RowTo[[16]byte])
	if err != nil {
		return err
	}
	for step := range slices.Chunk(ids, 1000) {
		if _, err := sb.db.Exec(ctx, "select count(*) from outbox.redeliver($1, 'benchmark')", step); err != nil {
			return err
		}
	}
	return nil
}

func (sb *sandbox) insertPaused(ctx context.Context, n int) error {
	return errors.Join(sb.exec(ctx, "select outbox.pause($1, 'benchmark')", loadType), insertCrowd("bulk", "false")(sb, ctx, n))
}

func (sb *sandbox) resumeCrowd(ctx context.Context, _ int) error {
	return sb.exec(ctx, "select outbox.resume($1, 'benchmark')", loadType)
}

// awaitPruned waits until the relay has deleted the last event of the crowd.
func (sb *sandbox) awaitPruned(ctx context.Context, n int) error {
	var last *uuid.UUID
	err := sb.db.QueryRow(ctx, "select (select id from outbox.events where sequence = $1)", n).Scan(&last)
	for err == nil && last != nil {
		if err = kit.Sleep(ctx, 100*time.Millisecond); err == nil {
			err = sb.db.QueryRow(ctx, "select (select id from outbox.events where id = $1)", *last).Scan(&last)
		}
	}
	return err
}
