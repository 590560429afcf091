package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

// riverJobs inserts a River job for each event. The worker publishes the event, and waits for the confirm. There are a thousand workers,
// and jobs are fetched every millisecond, because the defaults are slower.
type riverJobs struct{}

func (riverJobs) name() string { return "River, a job an event" }

var quiet = slog.New(slog.DiscardHandler)

func (riverJobs) prepare(ctx context.Context, sb *sandbox) error {
	pool, err := pgxpool.New(ctx, sb.databaseURL)
	if err != nil {
		return err
	}
	defer pool.Close()
	migrator, err := rivermigrate.New(riverpgxv5.New(pool), &rivermigrate.Config{Logger: quiet})
	if err != nil {
		return err
	}
	_, err = migrator.Migrate(ctx, rivermigrate.DirectionUp, nil)
	return err
}

// publishArgs are the arguments of a job.
type publishArgs struct {
	Event json.RawMessage `json:"event"`
}

func (publishArgs) Kind() string { return "publish" }

// inserter returns a client that only inserts jobs, in the caller's transactions.
func (riverJobs) inserter() (*river.Client[pgx.Tx], error) {
	return river.NewClient(riverpgxv5.New(nil), &river.Config{Logger: quiet})
}

func (r riverJobs) insert(ctx context.Context, tx pgx.Tx, payload []byte) error {
	client, err := r.inserter()
	if err != nil {
		return err
	}
	_, err = client.InsertTx(ctx, tx, publishArgs{payload}, nil)
	return err
}

func (r riverJobs) fill(ctx context.Context, sb *sandbox, from, n int) error {
	client, err := r.inserter()
	if err != nil {
		return err
	}
	return insertInChunks(from, n, func(from, to int) error {
		var jobs []river.InsertManyParams
		for _, payload := range payloads(from, to) {
			jobs = append(jobs, river.InsertManyParams{Args: publishArgs{payload}})
		}
		return pgx.BeginFunc(ctx, sb.db, func(tx pgx.Tx) error {
			_, err := client.InsertManyFastTx(ctx, tx, jobs)
			return err
		})
	})
}

// riverLoadQueue is River's queue for events of loadType. It has workers of its own, so that live events do not wait for them. Their number
// is that of the bulk events that outbox-relay has in flight.
const riverLoadQueue, riverLoadWorkers = "load", 400

// commitJob commits the job for event n of a stream.
func (r riverJobs) commitJob(ctx context.Context, conn *pgx.Conn, eventType string, n int) error {
	client, err := r.inserter()
	if err != nil {
		return err
	}
	var opts river.InsertOpts
	if eventType == loadType {
		opts.Queue = riverLoadQueue
	}
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		_, err := client.InsertTx(ctx, tx, publishArgs{sizedPayload(n, streamPayloadSize)}, &opts)
		return err
	})
}

// insertRiverCrowd inserts n jobs into riverLoadQueue, in one transaction.
func (sb *sandbox) insertRiverCrowd(ctx context.Context, n int) error {
	client, err := riverJobs{}.inserter()
	if err != nil {
		return err
	}
	opts := &river.InsertOpts{Queue: riverLoadQueue}
	return pgx.BeginFunc(ctx, sb.db, func(tx pgx.Tx) error {
		return insertInChunks(0, n, func(from, to int) error {
			var jobs []river.InsertManyParams
			for i := from; i <= to; i++ {
				jobs = append(jobs, river.InsertManyParams{Args: publishArgs{sizedPayload(i, streamPayloadSize)}, InsertOpts: opts})
			}
			_, err := client.InsertManyFastTx(ctx, tx, jobs)
			return err
		})
	})
}

type publishWorker struct {
	river.WorkerDefaults[publishArgs]
	ch       *amqp.Channel
	exchange string
}

func (w *publishWorker) Work(ctx context.Context, job *river.Job[publishArgs]) error {
	routingKey := liveType
	if job.Queue == riverLoadQueue {
		routingKey = loadType
	}
	confirm, err := w.ch.PublishWithDeferredConfirm(w.exchange, routingKey, true, false, message(int(job.ID), job.Args.Event))
	if err != nil {
		return err
	}
	if acked, err := confirm.WaitContext(ctx); err != nil || !acked {
		return fmt.Errorf("a message was not confirmed: %w", err)
	}
	return nil
}

// riverRunning is a running River client.
type riverRunning struct {
	client *river.Client[pgx.Tx]
	pool   *pgxpool.Pool
	ch     *amqp.Channel
}

func (riverJobs) start(ctx context.Context, sb *sandbox) (running, error) {
	pool, err := pgxpool.New(ctx, sb.databaseURL)
	if err != nil {
		return nil, err
	}
	ch, err := sb.confirmChannel()
	if err != nil {
		return nil, err
	}
	workers := river.NewWorkers()
	river.AddWorker(workers, &publishWorker{ch: ch, exchange: sb.name})
	client, err := river.NewClient(riverpgxv5.New(pool), &river.Config{
		Queues:        map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: 1000}, riverLoadQueue: {MaxWorkers: riverLoadWorkers}},
		ID:            strconv.Itoa(os.Getpid()),
		FetchCooldown: time.Millisecond,
		Workers:       workers,
		Logger:        quiet,
	})
	if err != nil {
		return nil, err
	}
	return &riverRunning{client, pool, ch}, client.Start(context.WithoutCancel(ctx))
}

func (r *riverRunning) stop() error {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	defer r.pool.Close()
	defer func() { _ = r.ch.Close() }()
	return r.client.Stop(ctx)
}
