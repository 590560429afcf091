package main

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"
)

// disturbance is a mishap that should not delay live events. All fields but name are optional.
type disturbance struct {
	name string
	load stream // the disturbance's own events, which go to another queue than live events

	system system // nil means outbox-relay

	// prepare fills the table before the relay starts.
	prepare func(sb *sandbox, ctx context.Context) error
	// run runs in its own goroutine while events are written, and returns when ctx is done. It must not use the sandbox's connections.
	run func(sb *sandbox, ctx context.Context) error

	undisturbed latencyGoals // for the ratio to live events alone
	control     latencyGoals // for the ratio to live events beside load, without prepare and run
}

type latencyGoals struct{ p50, p99 goal }

var unaffected = latencyGoals{p50: atMost(2), p99: atMost(3)}

// disturbances are the parts of the scenario day. README.md describes them.
var disturbances = []disturbance{
	{
		name: "snapshot", run: (*sandbox).holdSnapshot, load: stream{rate: 500, writers: 10, keys: 5},
		undisturbed: unaffected, control: unaffected,
	},
	{name: "snapshot-river", system: riverJobs{}, run: (*sandbox).holdSnapshot, load: stream{rate: 500, writers: 10}},
	{name: "distant", system: distant{}},
	{name: "unroutable", run: (*sandbox).writeUnroutable, undisturbed: unaffected},
	{
		name: "scheduled", prepare: (*sandbox).fillScheduledKey, load: stream{rate: 100, writers: 4, keys: 1},
		undisturbed: unaffected, control: unaffected,
	},
	{
		name: "discarded", prepare: (*sandbox).fillDiscardedKey, load: stream{rate: 100, writers: 1, keys: 1, burst: 100},
		undisturbed: unaffected, control: unaffected,
	},
	{
		name: "dead-keys", prepare: (*sandbox).fillDeadKeys,
		undisturbed: unaffected,
	},
	{
		name: "transactions", run: (*sandbox).overlapTransactions, load: stream{rate: 3000, writers: 32},
		control: latencyGoals{p99: atMost(3)},
	},
	{name: "mistyped-exchange", run: writeToExchange(5, "'typo'"), undisturbed: unaffected},
	{name: "forbidden-exchange", run: writeToExchange(5, "'amq.rabbitmq.trace'"), undisturbed: unaffected},
	{name: "wrong-exchanges", run: writeToExchange(100, "'typo-' || random()"), undisturbed: unaffected},
	{
		name: "full-queue", prepare: (*sandbox).declareFullQueue, load: stream{rate: 500, writers: 10, ownRoutingKeys: true},
		undisturbed: unaffected, control: unaffected,
	},
	{name: "full-queue-backlog", prepare: (*sandbox).fillForFullQueue, undisturbed: unaffected},
}

// holdSnapshot keeps a snapshot open, as pg_dump does.
func (sb *sandbox) holdSnapshot(ctx context.Context) error {
	end, err := sb.holdTransaction(context.WithoutCancel(ctx), pgx.RepeatableRead, "select 1")
	if err != nil {
		return err
	}
	<-ctx.Done()
	return end()
}

// writeUnroutable inserts events for which no queue is bound.
func (sb *sandbox) writeUnroutable(ctx context.Context) error {
	_, err := sb.writeStream(ctx, stream{rate: 50, writers: 1}, "nobody.listens", sb.bench.duration)
	return err
}

// fillScheduledKey schedules many events of one ordering key for tomorrow.
func (sb *sandbox) fillScheduledKey(ctx context.Context) error {
	return sb.fillWith(ctx, sb.bench.scaled(20_000), "ordering_key, available_at", "'key 0', now() + interval '1 day'")
}

// fillDiscardedKey creates many DISCARDED events of one ordering key.
func (sb *sandbox) fillDiscardedKey(ctx context.Context) error {
	n := sb.bench.scaled(2000)
	if err := sb.fillWith(ctx, n, "ordering_key", "'key 0'"); err != nil {
		return err
	}
	return sb.discardNewest(ctx, n)
}

// fillDeadKeys creates many ordering keys. Half of them have a DEAD event and another that waits for it. The others have a DISCARDED event.
func (sb *sandbox) fillDeadKeys(ctx context.Context) error {
	half := sb.bench.scaled(3000) / 2
	if sb.bench.large {
		half = sb.bench.scaled(1_000_000) / 2
	}
	if err := sb.fillDead(ctx, half); err != nil {
		return err
	}
	if err := sb.fillWith(ctx, half, "ordering_key", "'key ' || i"); err != nil {
		return err
	}
	if err := sb.fillWith(ctx, half, "ordering_key", "'key ' || i || ' discarded'"); err != nil {
		return err
	}
	if err := sb.discardNewest(ctx, half); err != nil {
		return err
	}
	if err := sb.processEvents(ctx); err != nil {
		return err
	}
	if err := sb.checkCount(ctx, "PENDING", half); err != nil {
		return err
	}
	return sb.vacuum(ctx)
}

// overlapTransactions begins two transactions a second that write to another table. Each lasts 20 seconds, so after that time 40 are open.
func (sb *sandbox) overlapTransactions(ctx context.Context) error {
	const sessions = 40
	length := sb.bench.scaledDuration(20 * time.Second)
	commit, err := sb.holdTransaction(ctx, pgx.ReadCommitted, "create table other (session integer)")
	if err != nil {
		return err
	}
	if err := commit(); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	for i := range sessions {
		g.Go(func() error {
			if err := sleep(ctx, time.Duration(i)*length/sessions); err != nil {
				return err
			}
			conn, err := pgx.Connect(ctx, sb.databaseURL)
			if err != nil {
				return err
			}
			defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
			for err == nil {
				err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
					if _, err := tx.Exec(ctx, "insert into other values ($1)", i); err != nil {
						return err
					}
					return sleep(ctx, length)
				})
			}
			return err
		})
	}
	return g.Wait()
}

// holdTransaction executes the statement in a transaction that stays open until end is called, which commits it.
func (sb *sandbox) holdTransaction(ctx context.Context, level pgx.TxIsoLevel, statement string, args ...any) (end func() error, err error) {
	conn, err := pgx.Connect(ctx, sb.databaseURL)
	if err != nil {
		return nil, err
	}
	closeConn := func() { _ = conn.Close(context.WithoutCancel(ctx)) }
	tx, err := conn.BeginTx(ctx, pgx.TxOptions{IsoLevel: level})
	if err == nil {
		_, err = tx.Exec(ctx, statement, args...)
	}
	if err != nil {
		closeConn()
		return nil, err
	}
	return func() error {
		defer closeConn()
		return tx.Commit(ctx)
	}, nil
}
