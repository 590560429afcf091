package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// copyToPlainTable copies the events to a table that has only the columns of producers and a primary key.
const copyToPlainTable = `create view produced as
		select id, available_at, aggregate_type, aggregate_id, event_type, routing_key, exchange, content_type, ordering_key, headers, payload
		from outbox.events order by sequence;
	create table plain (like produced, primary key (id));
	insert into plain select * from produced`

// disk measures the size of the table and its indexes for each PUBLISHED event, if each transaction inserts one event while the relay runs.
// The rate matters, because it determines how many versions of rows have to fit into a page at the same time.
func disk(ctx context.Context, b *bench) error {
	return b.eachRound(ctx, func(ctx context.Context) error {
		for _, rate := range []int{200, 1000} {
			err := b.withSandbox(ctx, classic, func(sb *sandbox) error {
				if err := sb.publishStream(ctx, stream{rate: rate, writers: 4}, b.scaledDuration(20*time.Second)); err != nil {
					return err
				}
				return sb.reportDisk(ctx, fmt.Sprintf("disk at %d/s, ", rate))
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// publishStream creates the outbox, writes the stream while a relay runs, and waits until all events are PUBLISHED.
func (sb *sandbox) publishStream(ctx context.Context, s stream, length time.Duration) error {
	if err := (outbox{}).prepare(ctx, sb); err != nil {
		return err
	}
	f, err := sb.begin(ctx, outbox{}, s.events(length))
	if err != nil {
		return err
	}
	inserted, err := sb.writeStream(ctx, s, liveType, length)
	if err == nil {
		err = f.await(ctx, countInserted(inserted))
	}
	if err = errors.Join(err, f.end()); err != nil {
		return err
	}
	return sb.checkCount(ctx, "PUBLISHED", f.awaited)
}

func (sb *sandbox) reportDisk(ctx context.Context, name string) error {
	if _, err := sb.db.Exec(ctx, copyToPlainTable); err != nil {
		return fmt.Errorf("copying the events to a plain table: %w", err)
	}
	var events, total, indexes, plainTotal, plainIndexes float64
	err := sb.db.QueryRow(ctx, `select count(*), pg_total_relation_size('outbox.events'), pg_indexes_size('outbox.events'),
		pg_total_relation_size('plain'), pg_indexes_size('plain') from plain`).Scan(&events, &total, &indexes, &plainTotal, &plainIndexes)
	if err != nil {
		return err
	}
	sb.bench.report.add(name+"table and indexes, against a plain table", "B an event", total/events, plainTotal/events, atMost(1.6))
	sb.bench.report.add(name+"only indexes", "B an event", indexes/events, plainIndexes/events, noGoal)
	stats, err := sb.describeTable(ctx)
	sb.bench.log("%s%.0f events%s", name, events, stats)
	return err
}
