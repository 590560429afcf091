package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// copyToPlainTable copies the events to a table that has only the columns of producers and a primary key.
const copyToPlainTable = `create view produced as
		select id, available_at, aggregate_type, aggregate_id, event_type, routing_key, exchange, content_type, ordering_key, headers, payload
		from outbox.events order by sequence;
	create table plain (like produced, primary key (id));
	insert into plain select * from produced`

// disk measures the size of the table and its indexes for each PUBLISHED event, if each transaction inserts one event while the relay runs.
// Inserts reuse the space of old row versions only after a vacuum. The run is too short for autovacuum, so it measures a table that is
// vacuumed regularly, as in the long run, and one that is never vacuumed.
func disk(ctx context.Context, b *bench) error {
	for _, step := range []struct {
		name    string
		vacuums int
		goal    goal
	}{{"disk with regular vacuum, ", 40, atMost(1.6)}, {"disk before any vacuum, ", 0, noGoal}} {
		err := b.withSandbox(ctx, classic, func(sb *sandbox) error {
			if err := sb.publishSingleEvents(ctx, step.vacuums); err != nil {
				return err
			}
			return sb.reportDisk(ctx, step.name, step.goal)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// publishSingleEvents creates the outbox, writes events while a relay runs, and waits until all are PUBLISHED. Meanwhile it vacuums the table
// the given number of times.
func (sb *sandbox) publishSingleEvents(ctx context.Context, vacuums int) error {
	s, length := stream{rate: 500, writers: 4}, sb.bench.scaledDuration(20*time.Second)
	err := errors.Join(outbox{}.prepare(ctx, sb), sb.exec(ctx, "alter table outbox.events set (autovacuum_enabled = off)"), sb.checkpoint(ctx))
	if err != nil {
		return err
	}
	var inserted []time.Duration
	err = sb.runFlow(ctx, outbox{}, s.events(length), func(f *flow) (err error) {
		var g errgroup.Group
		g.Go(func() (err error) {
			for i, start := 1, now(); i <= vacuums && err == nil; i++ {
				_ = kit.Sleep(ctx, start+length*time.Duration(i)/time.Duration(vacuums)-now())
				err = sb.exec(ctx, "vacuum (truncate off) outbox.events")
			}
			return err
		})
		if inserted, err = sb.writeStream(ctx, s, liveType, length); err == nil {
			err = f.await(ctx, countInserted(inserted))
		}
		return errors.Join(err, g.Wait())
	})
	return errors.Join(err, sb.checkCount(ctx, "PUBLISHED", 1+countInserted(inserted)))
}

func (sb *sandbox) reportDisk(ctx context.Context, name string, g goal) error {
	if _, err := sb.db.Exec(ctx, copyToPlainTable); err != nil {
		return fmt.Errorf("copying the events to a plain table: %w", err)
	}
	var events, total, indexes, plainTotal, plainIndexes float64
	err := sb.db.QueryRow(ctx, `select count(*), pg_total_relation_size('outbox.events'), pg_indexes_size('outbox.events'),
		pg_total_relation_size('plain'), pg_indexes_size('plain') from plain`).Scan(&events, &total, &indexes, &plainTotal, &plainIndexes)
	if err != nil {
		return err
	}
	sb.bench.report.add(name+"table and indexes, against a plain table", "B an event", total/events, plainTotal/events, g)
	sb.bench.report.add(name+"only indexes", "B an event", indexes/events, plainIndexes/events, noGoal)
	return nil
}
