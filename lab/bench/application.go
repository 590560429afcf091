package main

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// application is a service that runs transactions of BEGIN, one INSERT and COMMIT. Each chooses a database and a statement at random.
type application struct {
	databaseURLs []string
	inserts      []string
	system       system        // if not nil, it inserts the events, and inserts is empty
	conns        int           // to each database
	numbers      *atomic.Int64 // the next event number
}

// transaction is the record of a transaction that began after the warm-up.
type transaction struct {
	number         int
	arrived, ended time.Duration // the wait for a free connection lies between these times, too
}

// run runs transactions during warmUp and length, and returns those of length. They arrive at random times, on average rate a second. If
// rate is 0, each connection runs them as fast as it can.
func (a application) run(ctx context.Context, rate int, warmUp, length time.Duration) (done []transaction, err error) {
	conns := make([][]*pgx.Conn, len(a.databaseURLs))
	for i, url := range a.databaseURLs {
		for range a.conns {
			conn, err := a.connect(ctx, url)
			if err != nil {
				return nil, err
			}
			defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
			conns[i] = append(conns[i], conn)
		}
	}
	start := now()
	end := start + warmUp + length
	arrivals := make([]chan time.Duration, len(conns))
	var mu sync.Mutex
	g, ctx := errgroup.WithContext(ctx)
	for i := range conns {
		arrivals[i] = make(chan time.Duration, 1+2*rate*int((end-start)/time.Second+1))
		for _, conn := range conns[i] {
			g.Go(func() error {
				for {
					t, ok := transaction{arrived: now()}, now() < end
					if rate > 0 {
						t.arrived, ok = <-arrivals[i]
					}
					if !ok {
						return nil
					}
					t.number = int(a.numbers.Add(1) - 1)
					if err := a.commit(ctx, conn, t.number); err != nil {
						return err
					}
					if t.ended = now(); t.arrived >= start+warmUp {
						mu.Lock()
						done = append(done, t)
						mu.Unlock()
					}
				}
			})
		}
	}
	for next := start; rate > 0 && next < end && kit.Sleep(ctx, next-now()) == nil; {
		arrivals[rand.N(len(arrivals))] <- now()
		next += time.Duration(rand.ExpFloat64() / float64(rate) * float64(time.Second))
	}
	for _, c := range arrivals {
		close(c)
	}
	err = g.Wait()
	return done, err
}

// connect returns a warm connection, on which each statement has been planned and its triggers have run.
func (a application) connect(ctx context.Context, url string) (*pgx.Conn, error) {
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return nil, err
	}
	batch := &pgx.Batch{}
	batch.Queue("begin")
	batch.Queue("set constraints all immediate")
	for range 7 { // PostgreSQL plans a prepared statement anew for its first six executions
		for _, insert := range a.inserts {
			batch.Queue(insert, payload(0))
		}
	}
	batch.Queue("rollback")
	if err := conn.SendBatch(ctx, batch).Close(); err != nil {
		_ = conn.Close(ctx)
		return nil, err
	}
	return conn, nil
}

func (a application) commit(ctx context.Context, conn *pgx.Conn, number int) error {
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return a.insert(ctx, tx, number) })
}

func (a application) insert(ctx context.Context, tx pgx.Tx, number int) error {
	if a.system != nil {
		return a.system.insert(ctx, tx, payload(number))
	}
	_, err := tx.Exec(ctx, a.inserts[rand.N(len(a.inserts))], payload(number))
	return err
}

// durations returns the duration of each transaction in milliseconds.
func durations(transactions []transaction) (list []float64) {
	for _, t := range transactions {
		list = append(list, kit.Milliseconds(t.ended-t.arrived))
	}
	return list
}
