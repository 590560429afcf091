package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// disturbance is a mishap that should not delay live events. All fields but name are optional.
type disturbance struct {
	name string
	load stream // the disturbance's own events, which go to another queue than live events

	system      system        // nil means outbox-relay
	minDuration time.Duration // applies if -duration is shorter

	// prepare fills the table before the relay starts.
	prepare func(sb *sandbox, ctx context.Context) error
	// run runs in its own goroutine while events are written, at most until ctx is done. It must not use the sandbox's connections.
	run func(sb *sandbox, ctx context.Context) error

	undisturbed latencyGoals // for the ratio to live events alone
	control     latencyGoals // for the ratio to live events beside load, without prepare and run
}

type latencyGoals struct{ p50, p99 goal }

var unaffected = latencyGoals{p50: atMost(2), p99: atMost(3)}

// disturbances are the parts of the scenario day. README.md describes them.
var disturbances = []disturbance{
	{
		name: "snapshot", run: (*sandbox).openSnapshot, load: stream{rate: 500, writers: 10, keys: 5},
		undisturbed: unaffected, control: unaffected,
	},
	{name: "snapshot-river", system: riverJobs{}, run: (*sandbox).openSnapshot, load: stream{rate: 500, writers: 10}},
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
		name: "dead-keys", prepare: (*sandbox).fillDeadKeys, run: (*sandbox).checkDeadKeys,
		undisturbed: unaffected,
	},
	{
		name: "transactions", run: (*sandbox).overlapTransactions, load: stream{rate: 3000, writers: 32}, minDuration: 25 * time.Second,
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

// openSnapshot takes a snapshot that stays open as long as the sandbox, as pg_dump does.
func (sb *sandbox) openSnapshot(ctx context.Context) (err error) {
	if sb.snapshot, err = pgx.Connect(ctx, sb.databaseURL); err == nil {
		_, err = sb.snapshot.Exec(ctx, "begin isolation level repeatable read; select 1")
	}
	return err
}

// writeUnroutable inserts events for which no queue is bound.
func (sb *sandbox) writeUnroutable(ctx context.Context) error {
	_, err := sb.writeStream(ctx, stream{rate: 50, writers: 1}, "nobody.listens", sb.bench.duration)
	return err
}

// fillScheduledKey schedules many events of one ordering key for tomorrow.
func (sb *sandbox) fillScheduledKey(ctx context.Context) error {
	return sb.fillWith(ctx, 0, sb.bench.scaled(20_000), "ordering_key, available_at", "'key 0', now() + interval '1 day'")
}

// fillDiscardedKey creates many DISCARDED events of one ordering key.
func (sb *sandbox) fillDiscardedKey(ctx context.Context) error {
	return sb.fillDiscarded(ctx, sb.bench.scaled(2000), "'key 0'")
}

// fillDiscarded creates n DISCARDED events in an empty table. key is an SQL expression.
func (sb *sandbox) fillDiscarded(ctx context.Context, n int, key string) error {
	return errors.Join(sb.fillWith(ctx, 0, n, "ordering_key", key),
		sb.exec(ctx, "select outbox.discard(array(select id from outbox.events), 'benchmark')"), sb.checkCount(ctx, "DISCARDED", n))
}

// deadKeys is the number of ordering keys that have a DEAD event and another that waits for it. As many have a DISCARDED event.
const deadKeys = 1500

// fillDeadKeys gives the first events a routing key that the table accepts, but AMQP does not. So the relay makes them DEAD when it starts.
func (sb *sandbox) fillDeadKeys(ctx context.Context) error {
	return errors.Join(sb.fillDiscarded(ctx, deadKeys, "'key ' || i || ' discarded'"),
		sb.fillWith(ctx, 0, deadKeys, "ordering_key, routing_key", "'key ' || i, repeat('é', 128)"),
		sb.fillWith(ctx, 0, deadKeys, "ordering_key", "'key ' || i"))
}

func (sb *sandbox) checkDeadKeys(ctx context.Context) error {
	return sb.checkCount(ctx, "DEAD", deadKeys)
}

// overlapTransactions begins two transactions a second that write to another table. Each lasts 20 seconds, so after that time 40 are open.
func (sb *sandbox) overlapTransactions(ctx context.Context) error {
	const sessions = 40
	length := sb.bench.scaledDuration(20 * time.Second)
	if err := kit.Exec(ctx, sb.databaseURL, "create table other (session integer)"); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	for i := range sessions {
		g.Go(func() error {
			if err := kit.Sleep(ctx, time.Duration(i)*length/sessions); err != nil {
				return err
			}
			return kit.WithConn(ctx, sb.databaseURL, func(conn *pgx.Conn) (err error) {
				for err == nil {
					_, err = conn.Exec(ctx, fmt.Sprintf("begin; insert into other values (%d)", i))
					if err == nil && kit.Sleep(ctx, length) == nil {
						_, err = conn.Exec(ctx, "commit")
					}
				}
				return err
			})
		})
	}
	return g.Wait()
}
