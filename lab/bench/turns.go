package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const (
	turnDuration = 250 * time.Millisecond
	// cpuInterval is how often CPU times are read, so that those of threads and sessions that end are not lost.
	cpuInterval = 2 * time.Second
	// afterWorkDuration is how long CPU time is still counted after the last event has arrived, because its mark comes later.
	afterWorkDuration = time.Second
)

// contestant is a running system that takes turns with others.
type contestant struct {
	*flow
	system     system
	app        application // only inserts the events
	processes  []int       // ids of the system's processes
	writers    []*pgx.Conn
	committing []time.Duration // the time just before the COMMIT of each event, by event number
	events     int             // number of events so far
}

// withWriters connects the writers, and calls measure.
func (c *contestant) withWriters(ctx context.Context, measure func() error) error {
	c.committing = make([]time.Duration, maxCommits)
	for range 4 {
		conn, err := c.app.connect(ctx, c.sandbox.databaseURL)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
		c.writers = append(c.writers, conn)
	}
	return measure()
}

// traffic describes events that come at random times, each in a transaction of its own.
type traffic struct {
	rate     int           // events a second, on average
	length   time.Duration // for how long each system gets them
	together bool          // whether all systems get them at the same time, and not in turns
}

// turnsResult is the result of one system.
type turnsResult struct {
	lags []float64 // milliseconds from just before COMMIT to the consumer
	// CPU times of the system's processes, of their sessions in PostgreSQL, and of the writers' sessions
	relay, sessions, writers time.Duration
}

// takeTurns gives the traffic to each system, and waits until all events have arrived. CPU time is counted from start to end, and not only
// during a system's turns, so that it includes all that the system does later, or when it is idle.
func (b *bench) takeTurns(ctx context.Context, all []*contestant, t traffic) ([]turnsResult, error) {
	meters := make([]cpuMeters, len(all))
	readCPU := func() (err error) {
		for i, c := range all {
			err = errors.Join(err, meters[i].read(ctx, c))
		}
		return err
	}
	if err := readCPU(); err != nil {
		return nil, err
	}
	counts, err := writeInTurns(ctx, all, t, readCPU)
	if err != nil {
		return nil, err
	}
	for i, c := range all {
		if err := c.await(ctx, counts[i]); err != nil {
			return nil, err
		}
	}
	if err := errors.Join(kit.Sleep(ctx, b.scaledDuration(afterWorkDuration)), readCPU()); err != nil {
		return nil, err
	}
	results := make([]turnsResult, len(all))
	for i, c := range all {
		first, m := c.events-counts[i], meters[i]
		lags := lagsOf(c.committing[first:c.events], c.consumer.at[first:])
		results[i] = turnsResult{lags: lags, relay: m.relay.used, sessions: m.sessions.used, writers: m.writers.used}
	}
	return results, nil
}

// writeInTurns commits the events, and returns how many each system has got. It calls readCPU now and then, between two turns.
func writeInTurns(ctx context.Context, all []*contestant, t traffic, readCPU func() error) ([]int, error) {
	g, ctx := errgroup.WithContext(ctx)
	queues := make([]chan int, len(all)) // numbers of the events that are due
	for i, c := range all {
		queues[i] = make(chan int, t.rate)
		for _, conn := range c.writers {
			g.Go(func() error { return c.write(ctx, conn, queues[i]) })
		}
	}
	counts := make([]int, len(all))
	// runTurn gives the rate to each of the systems with these indexes.
	runTurn := func(indexes []int) {
		gap := func() time.Duration {
			return time.Duration(rand.ExpFloat64() * float64(time.Second) / float64(t.rate*len(indexes)))
		}
		start := now()
		for due := gap(); due < turnDuration && kit.Sleep(ctx, start+due-now()) == nil; due += gap() {
			i := indexes[rand.N(len(indexes))]
			select {
			case queues[i] <- all[i].events:
				all[i].events++
				counts[i]++
			case <-ctx.Done():
			}
		}
		_ = kit.Sleep(ctx, start+turnDuration-now())
	}
	var err error
	lastRead := now()
	for given := time.Duration(0); given < t.length && err == nil && ctx.Err() == nil; given += turnDuration {
		atOnce := 1
		if t.together {
			atOnce = len(all)
		}
		for indexes := range slices.Chunk(rand.Perm(len(all)), atOnce) {
			runTurn(indexes)
		}
		if now()-lastRead > cpuInterval {
			time.Sleep(10 * time.Millisecond) // so that reading the CPU times does not delay the last event
			err = readCPU()
			lastRead = now()
		}
	}
	for _, queue := range queues {
		close(queue)
	}
	return counts, errors.Join(g.Wait(), err)
}

// write is a writer, which commits an event for each number.
func (c *contestant) write(ctx context.Context, conn *pgx.Conn, numbers <-chan int) error {
	for n := range numbers {
		err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			err := c.app.insert(ctx, tx, n)
			c.committing[n] = now()
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// cpuMeters measure a contestant. PostgreSQL's shared processes, such as the WAL writer and autovacuum, are not counted.
type cpuMeters struct{ relay, sessions, writers cpuMeter }

// read updates the meters. Each session of the contestant's database that is not one of this program belongs to the system.
func (m *cpuMeters) read(ctx context.Context, c *contestant) error {
	var writers, sessions []int
	for _, conn := range c.writers {
		writers = append(writers, int(conn.PgConn().PID()))
	}
	err := c.sandbox.db.QueryRow(ctx, `select array(select pid from pg_stat_activity
		where datname = current_database() and backend_type = 'client backend' and pid <> pg_backend_pid() and pid <> all ($1))`,
		writers).Scan(&sessions)
	m.relay.read(c.processes)
	m.sessions.read(sessions)
	m.writers.read(writers)
	return err
}
