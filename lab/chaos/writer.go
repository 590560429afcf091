package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const (
	exchange    = "outbox"
	queue       = "chaos"
	deadLetters = "chaos.dead" // name of the exchange and the queue
)

// schema creates the tables of the application. Each transaction inserts a row into transactions, which later shows whether it was
// committed. The table effects has no unique key, so that it shows effects that were applied twice.
const schema = `
create table transactions (id bigint primary key, tombstone boolean not null default false);
create table effects (number bigint not null);`

// relayRole is the role of the relays. It is not a superuser, because connection limits do not apply to superusers.
const relayRole = "relay"

// The writers pause while too many committed events have no delivery, because a busy machine might never catch up.
const (
	maxBacklog         = 5000 // number of such events during faults
	maxRecoveryBacklog = 10   // and while the test waits until the system has recovered
)

// writer commits transactions with events, one after another, and records them in the ledger.
type writer struct {
	outbox   *outbox
	maxPause time.Duration // between two transactions
	ledger   *ledger
	random   *rand.Rand
	pool     *pgxpool.Pool // replaces a connection that was lost
}

// run writes until ctx is done. It finishes its last transaction, and waits for the database if necessary.
func (w *writer) run(ctx context.Context) (err error) {
	detached := context.WithoutCancel(ctx)
	if w.pool, err = pgxpool.New(detached, w.outbox.databaseURL); err != nil {
		return err
	}
	defer w.pool.Close()
	for err == nil && w.pause(ctx) == nil {
		if !w.ledger.isOverloaded() {
			err = w.writeTransaction(detached)
		}
	}
	return err
}

// pause waits between two transactions. It returns an error only if ctx is done.
func (w *writer) pause(ctx context.Context) error {
	select {
	case <-ctx.Done():
	case <-w.outbox.writeNow:
	case <-time.After(randomUpTo(w.random, w.maxPause)):
	}
	return ctx.Err()
}

// transaction contains the events of a transaction.
type transaction struct {
	id        int
	numbers   []int
	discarded []int // inserted after a savepoint that was rolled back
	due       map[int]time.Time
	stream    int // number of the stream to which its events with an ordering key belong; 0 before the first of them
}

// writeTransaction writes a transaction of a random kind. It returns an error only if the test can't continue.
func (w *writer) writeTransaction(ctx context.Context) error {
	t := &transaction{id: w.ledger.transaction(), due: map[int]time.Time{}}
	tx, err := w.pool.Begin(ctx)
	if err == nil {
		if _, err = tx.Exec(ctx, "insert into transactions (id) values ($1)", t.id); err == nil {
			err = w.fill(ctx, tx, t)
		}
		if err == nil && w.random.IntN(10) > 0 {
			w.ledger.committing(t.numbers)
			err = tx.Commit(ctx)
			return w.resolveCommit(ctx, t, err)
		}
		_ = tx.Rollback(ctx)
	}
	w.ledger.rolledBack(append(t.numbers, t.discarded...)) // COMMIT was not sent
	return nil
}

// resolveCommit records whether the transaction was committed. err is the result of COMMIT. If the connection was lost, resolveCommit
// inserts a row, the tombstone, with the transaction's id. This insert waits for the end of the transaction. If it conflicts with the
// transaction's own row, the transaction was committed. Otherwise the tombstone makes sure that it can't be committed later.
func (w *writer) resolveCommit(ctx context.Context, t *transaction, err error) error {
	w.ledger.rolledBack(t.discarded)
	committed := err == nil
	if err != nil && !errors.Is(err, pgx.ErrTxCommitRollback) {
		isResolved := func() bool {
			var tag pgconn.CommandTag
			tag, err = w.pool.Exec(ctx, "insert into transactions (id, tombstone) values ($1, true) on conflict do nothing", t.id)
			committed = tag.RowsAffected() == 0
			return err == nil
		}
		if !kit.WaitFor(ctx, resolveTimeout, isResolved) {
			return fmt.Errorf("the database does not tell whether transaction %d was committed: %w", t.id, err)
		}
	}
	if committed {
		w.ledger.committed(t.numbers, t.due)
	} else {
		w.ledger.rolledBack(t.numbers)
	}
	return nil
}

// resolveTimeout is how long resolveCommit waits for the database.
const resolveTimeout = 3 * time.Minute

// fill inserts the transaction's events.
func (w *writer) fill(ctx context.Context, tx pgx.Tx, t *transaction) error {
	switch kind := w.random.IntN(100); {
	case w.outbox.isQuiet:
		return w.insert(ctx, tx, t, 1+w.random.IntN(2))
	case kind < 30:
		return w.insert(ctx, tx, t, 1)
	case kind < 55:
		return w.enqueue(ctx, tx, t, 0)
	case kind < 70:
		return w.insert(ctx, tx, t, 2+w.random.IntN(48))
	case kind < 71 && w.random.IntN(4) == 0:
		return w.insert(ctx, tx, t, 500+w.random.IntN(1000))
	case kind < 82:
		return w.savepoints(ctx, tx, t)
	case kind < 94:
		return w.enqueue(ctx, tx, t, randomUpTo(w.random, 4*time.Second))
	default:
		if err := w.insert(ctx, tx, t, 1); err != nil {
			return err
		}
		_ = kit.Sleep(ctx, randomUpTo(w.random, time.Second)) // as if the application did other work
		return w.insert(ctx, tx, t, w.random.IntN(3))
	}
}

// insert inserts n events with one statement. If there are fewer than 50, most of the time they get an ordering key.
func (w *writer) insert(ctx context.Context, tx pgx.Tx, t *transaction, n int) error {
	if n == 0 {
		return nil
	}
	if n < 50 && w.random.IntN(10) > 0 {
		return w.insertOrdered(ctx, tx, t, n)
	}
	first := w.ledger.reserve(w.outbox, n)
	for i := range n {
		t.numbers = append(t.numbers, first+i)
	}
	_, err := tx.Exec(ctx, `insert into events (aggregate_type, aggregate_id, event_type, payload, bulk)
		select 'chaos', n::text, 'chaos.batch', json_build_object('number', n, 'filler', repeat('x', $3)), $4
		from generate_series($1::bigint, $2::bigint) n`, first, first+n-1, w.size(n), w.random.IntN(2) == 0)
	return err
}

// enqueue inserts one event with the SQL function enqueue. The event is due after the delay.
func (w *writer) enqueue(ctx context.Context, tx pgx.Tx, t *transaction, delay time.Duration) error {
	number := w.ledger.reserve(w.outbox, 1)
	t.numbers = append(t.numbers, number)
	if delay > 0 {
		t.due[number] = time.Now().Add(delay)
	}
	_, err := tx.Exec(ctx, `select enqueue('chaos', $1::bigint::text, 'chaos.single',
		json_build_object('number', $1::bigint, 'filler', repeat('x', $2)),
		available_at => case when $3::float8 > 0 then clock_timestamp() + make_interval(secs => $3) end, bulk => $4)`,
		number, w.size(1), delay.Seconds(), w.random.IntN(10) == 0)
	return err
}

// savepoints inserts events with several savepoints, and rolls back some of them.
func (w *writer) savepoints(ctx context.Context, tx pgx.Tx, t *transaction) error {
	for range 1 + w.random.IntN(4) {
		inner, err := tx.Begin(ctx)
		if err != nil {
			return err
		}
		kept := len(t.numbers)
		if err := w.insert(ctx, inner, t, 1+w.random.IntN(3)); err != nil {
			return err
		}
		if w.random.IntN(3) > 0 {
			err = inner.Commit(ctx)
		} else {
			err = inner.Rollback(ctx)
			t.discarded = append(t.discarded, t.numbers[kept:]...)
			t.numbers = t.numbers[:kept]
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// size returns a random payload size for an event in a statement with n events. Most are small. A few are so large that the relay can have
// only some of them in flight.
func (w *writer) size(n int) int {
	switch {
	case n < 20 && w.random.IntN(500) == 0:
		return 2 << 20
	case n < 20 && w.random.IntN(50) == 0:
		return w.random.IntN(100_000)
	default:
		return w.random.IntN(500)
	}
}

// randomUpTo returns a random duration between 0 and most.
func randomUpTo(r *rand.Rand, most time.Duration) time.Duration {
	return time.Duration(r.Int64N(int64(most) + 1))
}
