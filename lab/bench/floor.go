package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// notifyFloor is the floor of latency. Its notification carries the message, which a listener publishes at once. Nothing is claimed or
// marked, and nobody waits for a confirm, so it is no outbox.
type notifyFloor struct{}

const listenToFloor = "listen floor"

func (notifyFloor) name() string { return "the floor" }

func (notifyFloor) prepare(ctx context.Context, sb *sandbox) error {
	return sb.exec(ctx, "create table plain (id bigint generated always as identity primary key, payload json)")
}

func (notifyFloor) insert(ctx context.Context, tx pgx.Tx, payload []byte) error {
	_, err := tx.Exec(ctx, "with event as (insert into plain (payload) values ($1::text::json)) select pg_notify('floor', $1)", string(payload))
	return err
}

// fill first waits for the listener, because earlier events would be lost.
func (f notifyFloor) fill(ctx context.Context, sb *sandbox, from, n int) error {
	isListening := func() (found bool) {
		err := sb.db.QueryRow(ctx, `select exists (select from pg_stat_activity
			where datname = current_database() and state = 'idle' and query = $1)`, listenToFloor).Scan(&found)
		return err == nil && found
	}
	if !kit.WaitFor(ctx, time.Minute, isListening) {
		return errors.New("the listener has not connected")
	}
	return pgx.BeginFunc(ctx, sb.db, func(tx pgx.Tx) (err error) {
		for i := from; i < from+n && err == nil; i++ {
			err = f.insert(ctx, tx, payload(i))
		}
		return err
	})
}

func (notifyFloor) start(ctx context.Context, sb *sandbox) (running, error) {
	ch, err := sb.confirmChannel()
	if err != nil {
		return nil, err
	}
	return startBackground(ctx, func(ctx context.Context) error {
		return kit.WithConn(ctx, sb.databaseURL, func(listener *pgx.Conn) error {
			if _, err := listener.Exec(ctx, listenToFloor); err != nil {
				return err
			}
			for n := 0; ; n++ {
				notification, err := listener.WaitForNotification(ctx)
				if err != nil {
					return err
				}
				if _, err := ch.PublishWithDeferredConfirm(sb.name, liveType, true, false, message(n, []byte(notification.Payload))); err != nil {
					return err
				}
			}
		})
	}), nil
}

// message returns a message with the same properties and headers as those of outbox-relay.
func message(n int, body []byte) amqp.Publishing {
	return amqp.Publishing{
		Headers: amqp.Table{
			"x-outbox-aggregate-type": "order", "x-outbox-aggregate-id": "order-42",
			"x-outbox-sequence": strconv.Itoa(n), "x-outbox-attempt": "1",
		},
		ContentType: "application/json", DeliveryMode: amqp.Persistent, CorrelationId: "order-42",
		MessageId: fmt.Sprintf("0198c0de-0000-7000-8000-%012d", n), Timestamp: time.Now(), Type: "order.created",
		AppId: "outbox-relay", Body: body,
	}
}

// measurePipelinedPublish publishes n messages, of which at most window are unconfirmed at any time. It returns the rate between the first
// and the last arrival at the consumer, in messages per second.
func (sb *sandbox) measurePipelinedPublish(ctx context.Context, n int) (float64, error) {
	const window = 2000
	consumer, err := sb.consume(sb.name, n)
	if err != nil {
		return 0, err
	}
	defer consumer.stop()
	sent := make(chan *amqp.DeferredConfirmation, window)
	g, publishing := errgroup.WithContext(ctx)
	g.Go(func() error {
		defer close(sent)
		for i := range n {
			confirm, err := sb.ch.PublishWithDeferredConfirm(sb.name, "order.created", true, false, message(i, payload(i)))
			if err != nil {
				return err
			}
			select {
			case sent <- confirm:
			case <-publishing.Done():
				return publishing.Err()
			}
		}
		return nil
	})
	g.Go(func() error {
		for confirm := range sent {
			if err := kit.AwaitConfirms(publishing, confirm); err != nil {
				return err
			}
		}
		return nil
	})
	if err := g.Wait(); err != nil {
		return 0, err
	}
	if err := consumer.await(ctx, n); err != nil {
		return 0, err
	}
	consumer.stop()
	return rate(consumer.arrivals()), nil
}
