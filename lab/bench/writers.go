package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// plainTable creates a table with the same columns, defaults and primary key as the table of events, but without its triggers, other
// indexes and constraints.
const plainTable = `create table outbox.plain (
	attempts integer not null default 0, takeovers integer not null default 0,
	sequence bigint not null generated always as identity,
	created_at timestamptz not null default now(), available_at timestamptz not null default now(),
	published_at timestamptz, claim_expires_at timestamptz,
	id uuid primary key default outbox.uuid_v7(), claim_id uuid, redeliveries integer not null default 0,
	status text not null default 'PENDING', aggregate_type text not null, aggregate_id text not null, event_type text not null,
	routing_key text, exchange text, content_type text, headers jsonb, last_error text, timeline jsonb, payload json not null)`

const insertPlain = `insert into outbox.plain (aggregate_type, aggregate_id, event_type, payload)
	values ('order', 'order-42', 'order.created', $1)`

// insertTurns contains the statements that writers use in turn.
type insertTurns struct {
	statements [2]string
	turn       atomic.Int64    // index of the current statement
	committed  [2]atomic.Int64 // number of commits with each statement
	numbers    atomic.Int64    // the next event number
}

// compareWriters compares the commits of single events with those into a plain table, while only the writers run. All writers change the table
// several times a second, so that changes in the speed of the machine affect both in the same way.
func compareWriters(ctx context.Context, b *bench, build outbox) ([]figure, error) {
	const writers, warmUpTurns = 16, 4
	w := &insertTurns{statements: [2]string{insertPlain, insertEvent}}
	var took [2]time.Duration
	err := b.withSandbox(ctx, classic, func(sb *sandbox) (err error) {
		if err := errors.Join(build.prepare(ctx, sb), sb.exec(ctx, plainTable), sb.checkpoint(ctx)); err != nil {
			return err
		}
		writing, stop := context.WithCancel(ctx)
		var g errgroup.Group
		for range writers {
			g.Go(func() error { return sb.runInserts(ctx, writing, w) })
		}
		for i := 0; i < warmUpTurns+2*int(b.length()/3/turnDuration+1) && err == nil; i++ {
			if i == warmUpTurns {
				w.committed[0].Store(0)
				w.committed[1].Store(0)
				clear(took[:])
			}
			began := now()
			w.turn.Store(int64(i % 2))
			err = kit.Sleep(ctx, turnDuration)
			took[i%2] += now() - began
		}
		stop()
		return errors.Join(err, g.Wait())
	})
	plain, events := float64(w.committed[0].Load())/took[0].Seconds(), float64(w.committed[1].Load())/took[1].Seconds()
	b.log("%d writers: %.0f commits/s into a plain table, %.0f into the outbox", writers, plain, events)
	return []figure{{"16 writers, no relay running", "of a plain table's commits", events / plain, noGoal}}, err
}

// runInserts is a writer, which inserts until writing is done. It uses the low-level API of pgconn, to use as little CPU time as possible.
func (sb *sandbox) runInserts(ctx, writing context.Context, w *insertTurns) error {
	conn, err := pgconn.Connect(ctx, sb.databaseURL)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	names := make([]string, len(w.statements))
	for i, statement := range w.statements {
		names[i] = fmt.Sprintf("insert%d", i)
		if _, err := conn.Prepare(ctx, names[i], statement, nil); err != nil {
			return err
		}
	}
	for writing.Err() == nil {
		n, turn := int(w.numbers.Add(1)-1), w.turn.Load()
		if result := conn.ExecPrepared(ctx, names[turn], [][]byte{payload(n)}, nil, nil).Read(); result.Err != nil {
			return result.Err
		}
		w.committed[turn].Add(1)
	}
	return nil
}
