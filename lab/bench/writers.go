package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"
)

// plainTable creates a table with the same columns, defaults and primary key as the table of events, but without its triggers, other
// indexes and constraints.
const plainTable = `create table plain (
	attempts integer not null default 0, takeovers integer not null default 0,
	sequence bigint not null generated always as identity,
	created_at timestamptz not null default now(), available_at timestamptz not null default now(),
	published_at timestamptz, claim_expires_at timestamptz,
	id uuid primary key default outbox.uuid_v7(), claim_id uuid, redeliveries integer not null default 0,
	status text not null default 'PENDING', aggregate_type text not null, aggregate_id text not null, event_type text not null,
	routing_key text, exchange text, content_type text, headers jsonb, last_error text, timeline jsonb, payload json not null)`

// notifyingTable creates a table like plainTable, with a trigger that notifies for each statement, as in many tutorials.
const notifyingTable = `create table notifying (like plain including all);
	create function notify() returns trigger language plpgsql as $$ begin perform pg_notify('notifying', ''); return null; end $$;
	create trigger notify after insert on notifying for each statement execute function notify()`

const (
	insertPlain = `insert into plain (aggregate_type, aggregate_id, event_type, payload)
		values ('order', 'order-42', 'order.created', $1)`
	insertNotifying = `insert into notifying (aggregate_type, aggregate_id, event_type, payload)
		values ('order', 'order-42', 'order.created', $1)`
)

// writers measures how much the outbox slows down writers: the rate of single-row transactions, compared with the same inserts into a plain
// table.
func writers(ctx context.Context, b *bench) error {
	for _, n := range []int{16, 64} {
		name := fmt.Sprintf("%d writers, ", n)
		err := b.eachRound(ctx, func(ctx context.Context) error {
			rates, err := b.measureCommits(ctx, n, outbox{}, plainTable+";"+notifyingTable, insertPlain, insertEvent, insertNotifying)
			if err != nil {
				return err
			}
			awake, err := b.measureWithRelay(ctx, n, outbox{})
			if err != nil {
				return err
			}
			plain := rates[0]
			b.report.add(name+"outbox, no relay running", "commits/s", rates[1], plain, atLeast(0.9))
			b.report.add(name+"outbox, relay, broker and consumer at work", "commits/s", awake.committed, plain, noGoal)
			b.report.add(name+"trigger that always notifies, nobody listening", "commits/s", rates[2], plain, noGoal)
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// measureCommits returns the commits per second with each statement, while only the writers run. All writers change to the next statement
// several times a second, so that changes in the speed of the machine affect all statements in the same way.
func (b *bench) measureCommits(ctx context.Context, writers int, c outbox, setUp string, statements ...string) (perSecond []float64, err error) {
	const turn = 250 * time.Millisecond
	turns := int(b.scaledDuration(10*time.Second) / turn)
	err = b.withSandbox(ctx, classic, func(sb *sandbox) error {
		if err := sb.prepareOutbox(ctx, c, setUp); err != nil {
			return err
		}
		var numbers atomic.Int64
		w := &insertTurns{statements: statements, committed: make([]atomic.Int64, len(statements))}
		writing, stop := context.WithCancel(ctx)
		defer stop()
		g, writing := errgroup.WithContext(writing)
		for range writers {
			g.Go(func() error { return sb.runInserts(ctx, writing.Done(), w, &numbers) })
		}
		took := make([]time.Duration, len(statements))
		for i := 0; i < (turns+2)*len(statements) && err == nil; i++ {
			if i == 2*len(statements) { // end of the warm-up
				for s := range statements {
					w.committed[s].Store(0)
					took[s] = 0
				}
			}
			began := now()
			w.turn.Store(int64(i % len(statements)))
			err = sleep(writing, turn)
			took[i%len(statements)] += now() - began
		}
		stop()
		if failed := g.Wait(); failed != nil {
			err = failed
		}
		for s := range statements {
			perSecond = append(perSecond, float64(w.committed[s].Load())/took[s].Seconds())
		}
		b.log("%d writers, commits/s of %.30q: %.0f", writers, statements, perSecond)
		return err
	})
	return perSecond, err
}

// measureWithRelay measures writers while outbox-relay and a consumer run. With the system outbox it then waits until all committed events
// have arrived.
func (b *bench) measureWithRelay(ctx context.Context, writers int, c system) (r throughput, err error) {
	const capacity = 2_000_000
	err = b.withSandbox(ctx, classic, func(sb *sandbox) error {
		if err := c.prepare(ctx, sb); err != nil {
			return err
		}
		f, err := sb.begin(ctx, c, capacity)
		if err != nil {
			return err
		}
		var numbers atomic.Int64
		r, err = sb.measureThroughput(ctx, writers, &numbers, f.consumer)
		if _, ours := c.(outbox); ours && err == nil {
			err = f.await(ctx, int(numbers.Load()))
		}
		b.log("%d writers, %s: %.0f committed/s, %.0f delivered/s, backlog %.0f, %d duplicates",
			writers, c.name(), r.committed, r.delivered, r.backlog, f.consumer.duplicates.Load())
		return errors.Join(err, f.end())
	})
	return r, err
}

func (sb *sandbox) prepareOutbox(ctx context.Context, c outbox, setUp string) error {
	if err := c.prepare(ctx, sb); err != nil {
		return err
	}
	if _, err := sb.db.Exec(ctx, setUp, pgx.QueryExecModeSimpleProtocol); err != nil {
		return err
	}
	return sb.checkpoint(ctx)
}

// throughput is the result of writers without a rate limit.
type throughput struct {
	committed, delivered float64 // events per second
	backlog              float64 // events that were committed, but not delivered at the end
}

// measureThroughput runs writers that commit single-row transactions as fast as they can, and measures after a warm-up.
func (sb *sandbox) measureThroughput(ctx context.Context, writers int, numbers *atomic.Int64, c *consumer) (r throughput, err error) {
	warmUp, length := sb.bench.scaledDuration(2*time.Second), sb.bench.scaledDuration(8*time.Second)
	w := &insertTurns{statements: []string{insertEvent}, committed: make([]atomic.Int64, 1)}
	committed := &w.committed[0]
	delivered := func() int64 {
		return c.unique.Load() - 1 // without the event that begin has sent
	}
	writing, stop := context.WithCancel(ctx)
	defer stop()
	g, writing := errgroup.WithContext(writing)
	for range writers {
		g.Go(func() error {
			return sb.runInserts(ctx, writing.Done(), w, numbers)
		})
	}
	err = sleep(writing, warmUp)
	c0, d0, t0 := committed.Load(), delivered(), now()
	if err == nil {
		err = sleep(writing, length)
	}
	c1, d1, t1 := committed.Load(), delivered(), now()
	stop()
	if failed := g.Wait(); failed != nil {
		err = failed
	}
	seconds := (t1 - t0).Seconds()
	return throughput{committed: float64(c1-c0) / seconds, delivered: float64(d1-d0) / seconds, backlog: float64(c1 - d1)}, err
}

// insertTurns contains the statements that writers use in turn.
type insertTurns struct {
	statements []string
	turn       atomic.Int64   // index of the current statement
	committed  []atomic.Int64 // number of commits with each statement
}

// runInserts is a writer, which inserts until done is closed. It uses the low-level API of pgconn, to use as little CPU time as possible.
func (sb *sandbox) runInserts(ctx context.Context, done <-chan struct{}, w *insertTurns, numbers *atomic.Int64) error {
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
	for {
		select {
		case <-done:
			return nil
		default:
		}
		n, turn := int(numbers.Add(1)-1), w.turn.Load()
		if result := conn.ExecPrepared(ctx, names[turn], [][]byte{payload(n)}, nil, nil).Read(); result.Err != nil {
			return result.Err
		}
		w.committed[turn].Add(1)
	}
}
