package main

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"
)

// workload describes writers that insert events at a constant rate, with one event in each transaction.
type workload struct {
	writers int
	rate    int // events per second of all writers together
	length  time.Duration
	first   int // number of the first event
}

func (w workload) events() int { return int(float64(w.rate) * w.length.Seconds()) }

// write runs the writers. It returns the time just before the COMMIT of each event, in the order of their numbers. The writers take
// turns at equal intervals, with a random deviation of up to a quarter of a writer's period.
func (sb *sandbox) write(ctx context.Context, w workload, insert func(ctx context.Context, tx pgx.Tx, payload []byte) error) (
	[]time.Duration, error,
) {
	committing := make([]time.Duration, w.events())
	period := time.Duration(w.writers) * time.Second / time.Duration(w.rate)
	var g errgroup.Group
	start := now() + 100*time.Millisecond // when all writers are connected
	for i := range w.writers {
		g.Go(func() error {
			conn, err := pgx.Connect(ctx, sb.databaseURL)
			if err != nil {
				return err
			}
			defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
			due := start + period*time.Duration(i)/time.Duration(w.writers)
			for n := i; n < len(committing); n += w.writers {
				jitter := time.Duration(rand.Int64N(int64(period)/2+1)) - period/4
				time.Sleep(due + jitter - now())
				due += period
				err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
					err := insert(ctx, tx, payload(w.first+n))
					committing[n] = now()
					return err
				})
				if err != nil {
					return err
				}
			}
			return nil
		})
	}
	return committing, g.Wait()
}
