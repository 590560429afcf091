package main

import (
	"context"
	"encoding/json"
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

	"github.com/outbox-relay/outbox-relay/lab/kit"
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

// newRiverInserter returns a client that only inserts jobs, in the caller's transactions. It notifies at most every 100 ms.
func newRiverInserter() *river.Client[pgx.Tx] {
	client, _ := river.NewClient(riverpgxv5.New(nil), &river.Config{Logger: quiet}) // only a wrong Config is an error
	return client
}

// insert uses a new client, so that each transaction notifies, and no job waits for River's poll.
func (riverJobs) insert(ctx context.Context, tx pgx.Tx, payload []byte) error {
	return riverWithCooldown{client: newRiverInserter()}.insert(ctx, tx, payload)
}

// riverWithCooldown is riverJobs with one client for all inserts, so that few transactions notify. This is River's default.
type riverWithCooldown struct {
	riverJobs
	client *river.Client[pgx.Tx]
}

func (riverWithCooldown) name() string { return "River, notifying at most every 100 ms" }

func (r riverWithCooldown) insert(ctx context.Context, tx pgx.Tx, payload []byte) error {
	_, err := r.client.InsertTx(ctx, tx, publishArgs{payload}, nil)
	return err
}

func (riverJobs) fill(ctx context.Context, sb *sandbox, from, n int) error {
	return insertInChunks(from, n, func(from, to int) error {
		return pgx.BeginFunc(ctx, sb.db, func(tx pgx.Tx) error { return insertJobs(ctx, tx, river.QueueDefault, payloads(from, to, payloadSize)) })
	})
}

func insertJobs(ctx context.Context, tx pgx.Tx, queue string, payloads [][]byte) error {
	var jobs []river.InsertManyParams
	for _, payload := range payloads {
		jobs = append(jobs, river.InsertManyParams{Args: publishArgs{payload}, InsertOpts: &river.InsertOpts{Queue: queue}})
	}
	_, err := newRiverInserter().InsertManyFastTx(ctx, tx, jobs)
	return err
}

// riverLoadQueue is River's queue for events of loadType. It has workers of its own, so that live events do not wait for them. Their number
// is that of the bulk events that outbox-relay has in flight.
const riverLoadQueue, riverLoadWorkers = "load", 400

// commitJob commits the job for event n of a stream.
func (riverJobs) commitJob(ctx context.Context, conn *pgx.Conn, eventType string, n int) error {
	client := newRiverInserter()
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
	return pgx.BeginFunc(ctx, sb.db, func(tx pgx.Tx) error {
		return insertInChunks(0, n, func(from, to int) error {
			return insertJobs(ctx, tx, riverLoadQueue, payloads(from, to, streamPayloadSize))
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
	return kit.AwaitConfirms(ctx, confirm)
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
	return stopFunc(func() error {
		defer pool.Close()
		stopping, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		return client.Stop(stopping)
	}), client.Start(context.WithoutCancel(ctx))
}
