package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const (
	writers       = 4
	keysPerWriter = 25 // each ordering key has only one writer, so that writers need no lock
	// maxBacklog is the number of events that may be on their way before the writers pause, because a busy machine might never catch up.
	maxBacklog = 1000
	queue      = "upgrade"
)

// A writer adds its events in both ways. It keeps its connection, and so its prepared statements, through the migration.
var insertStatements = []string{
	`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key) values ('order', '1', 'order.changed', $1, $2)`,
	`select outbox.enqueue('order', '1', 'order.changed', $1::json, ordering_key => $2)`,
}

// payload says where an event belongs in the order of its key.
type payload struct {
	Key      string
	Position int // 1 for the first event of the key
}

// traffic consists of the writers and the consumer. Any goroutine may read its counters.
type traffic struct {
	committed  atomic.Int64 // events that the writers have committed
	arrived    atomic.Int64 // events that the consumer has received, without duplicates
	duplicates atomic.Int64

	isStopping atomic.Bool // tells the writers to end
	writing    sync.WaitGroup
	consuming  sync.WaitGroup
}

// start declares the queue, and starts the goroutines of the writers and the consumer. They run until ctx is done, or call fail with an error.
func (t *traffic) start(ctx context.Context, databaseURL, amqpURL string, fail func(error)) error {
	if err := kit.WithChannel(amqpURL, func(ch *amqp.Channel) error { return kit.DeclareQueue(ch, "outbox", queue, "#", nil) }); err != nil {
		return fmt.Errorf("declaring the queue: %w", err)
	}
	t.consuming.Go(func() {
		if err := kit.WithChannel(amqpURL, func(ch *amqp.Channel) error { return t.consume(ctx, ch) }); err != nil {
			fail(fmt.Errorf("the consumer has failed: %w", err))
		}
	})
	for writer := range writers {
		t.writing.Go(func() {
			if err := kit.WithConn(ctx, databaseURL, func(conn *pgx.Conn) error { return t.write(ctx, conn, writer) }); err != nil {
				fail(fmt.Errorf("a writer has failed: %w", err))
			}
		})
	}
	return nil
}

// stopWriters waits until the writers have ended their last transactions.
func (t *traffic) stopWriters() {
	t.isStopping.Store(true)
	t.writing.Wait()
}

// wait waits for the end of all goroutines. The context of start has to be done.
func (t *traffic) wait() {
	t.writing.Wait()
	t.consuming.Wait()
}

// write commits one transaction after another, each with a few events. It never tries a statement again.
func (t *traffic) write(ctx context.Context, conn *pgx.Conn, writer int) error {
	positions := map[string]int{}
	for !t.isStopping.Load() && kit.Sleep(ctx, rand.N(20*time.Millisecond)) == nil {
		if t.committed.Load()-t.arrived.Load() > maxBacklog {
			continue
		}
		events := 1 + rand.IntN(5)
		key := fmt.Sprintf("%d-%d", writer, rand.IntN(keysPerWriter))
		err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			for range events {
				positions[key]++
				statement := insertStatements[rand.IntN(len(insertStatements))]
				if _, err := tx.Exec(ctx, statement, payload{Key: key, Position: positions[key]}, key); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		t.committed.Add(int64(events))
	}
	return nil
}

// consume counts the events until ctx is done. It returns an error if one arrives before an earlier one of its key.
func (t *traffic) consume(ctx context.Context, ch *amqp.Channel) error {
	messages, err := ch.ConsumeWithContext(ctx, queue, "", true, true, false, false, nil)
	if err != nil {
		return err
	}
	positions := map[string]int{}
	for message := range messages {
		var event payload
		if err := json.Unmarshal(message.Body, &event); err != nil {
			return fmt.Errorf("reading the payload %q: %w", message.Body, err)
		}
		switch last := positions[event.Key]; {
		case event.Position <= last:
			t.duplicates.Add(1)
		case event.Position == last+1:
			positions[event.Key] = event.Position
			t.arrived.Add(1)
		default:
			return fmt.Errorf("lost or out of order: event %d of the key %s has arrived after event %d", event.Position, event.Key, last)
		}
	}
	if ctx.Err() == nil {
		return errors.New("RabbitMQ has closed the channel")
	}
	return nil
}
