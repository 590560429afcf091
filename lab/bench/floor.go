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

// measureLatencyFloor returns the median latency of only a NOTIFY, plus that of only a publish, in milliseconds. It takes a third of the
// workload's length.
func (b *bench) measureLatencyFloor(ctx context.Context, w workload) (floor float64, err error) {
	w.length /= 3
	err = b.withSandbox(ctx, classic, func(sb *sandbox) error {
		notify, err := sb.measureNotify(ctx, w)
		if err != nil {
			return err
		}
		publish, err := sb.measurePublish(ctx, w)
		floor = kit.Percentile(notify, 50) + kit.Percentile(publish, 50)
		b.log("floor at %d/s: NOTIFY %s, publish %s", w.rate, formatPercentiles(notify), formatPercentiles(publish))
		return err
	})
	return floor, err
}

// measureNotify returns the times in milliseconds from the COMMIT of a transaction that inserts a row and notifies, until a listener
// receives the notification.
func (sb *sandbox) measureNotify(ctx context.Context, w workload) ([]float64, error) {
	if _, err := sb.db.Exec(ctx, "create table plain (id bigint generated always as identity primary key, payload json)"); err != nil {
		return nil, err
	}
	listener, err := pgx.Connect(ctx, sb.databaseURL)
	if err != nil {
		return nil, err
	}
	defer func() { _ = listener.Close(context.WithoutCancel(ctx)) }()
	if _, err := listener.Exec(ctx, "listen floor"); err != nil {
		return nil, err
	}
	heard := make([]time.Duration, w.events())
	listening, cancel := context.WithCancel(ctx)
	defer cancel()
	var g errgroup.Group
	g.Go(func() error {
		for range heard {
			n, err := listener.WaitForNotification(listening)
			if err != nil {
				return err
			}
			number, _ := parseNumber([]byte(n.Payload))
			heard[number] = now()
		}
		return nil
	})
	committing, err := sb.write(ctx, w, func(ctx context.Context, tx pgx.Tx, payload []byte) error {
		n, _ := parseNumber(payload)
		_, err := tx.Exec(ctx, "with event as (insert into plain (payload) values ($1)) select pg_notify('floor', $2)",
			payload, fmt.Sprintf(`"n":%d`, n))
		return err
	})
	if err != nil {
		cancel()
	}
	if err := errors.Join(err, g.Wait()); err != nil {
		return nil, err
	}
	return lagsOf(committing, heard), nil
}

// measurePublish returns the times in milliseconds from publishing a message, on a channel with confirms, until it arrives at the consumer.
func (sb *sandbox) measurePublish(ctx context.Context, w workload) ([]float64, error) {
	consumer, err := sb.consume(sb.name, w.events())
	if err != nil {
		return nil, err
	}
	defer consumer.stop()
	sending := make([]time.Duration, w.events())
	period := time.Second / time.Duration(w.rate)
	start := now()
	for n := range sending {
		time.Sleep(start + period*time.Duration(n) - now())
		body := payload(n)
		sending[n] = now()
		if _, err := sb.ch.PublishWithDeferredConfirm(sb.name, "order.created", true, false, message(n, body)); err != nil {
			return nil, err
		}
	}
	if err := consumer.await(ctx, w.events()); err != nil {
		return nil, err
	}
	consumer.stop()
	return lagsOf(sending, consumer.at), nil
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
