// Package kit has the small helpers that the benchmark, the chaos test and the demos share. It knows nothing about the relay.
package kit

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"
)

// Sleep waits for d. It returns an error only if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// WaitFor polls until condition returns true. It returns false if that takes longer than timeout, or if ctx is done.
func WaitFor(ctx context.Context, timeout time.Duration, condition func() bool) bool {
	deadline := time.Now().Add(timeout)
	for !condition() {
		if time.Now().After(deadline) || Sleep(ctx, 20*time.Millisecond) != nil {
			return false
		}
	}
	return true
}

// WithConn calls use with a new connection to PostgreSQL.
func WithConn(ctx context.Context, url string, use func(*pgx.Conn) error) error {
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	return use(conn)
}

// Exec runs statements on a new connection, each in a transaction of its own.
func Exec(ctx context.Context, url string, statements ...string) error {
	return WithConn(ctx, url, func(conn *pgx.Conn) error {
		for _, statement := range statements {
			if _, err := conn.Exec(ctx, statement); err != nil {
				return err
			}
		}
		return nil
	})
}

// WithChannel calls use with a channel of a new connection to RabbitMQ.
func WithChannel(url string, use func(*amqp.Channel) error) error {
	conn, err := amqp.Dial(url)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	ch, err := conn.Channel()
	if err != nil {
		return err
	}
	return use(ch)
}

// DeclareQueue declares a topic exchange in the same way as the relay, and a durable queue that is bound to it with key.
func DeclareQueue(ch *amqp.Channel, exchange, queue, key string, args amqp.Table) error {
	if err := ch.ExchangeDeclare(exchange, amqp.ExchangeTopic, true, false, false, false, nil); err != nil {
		return err
	}
	if _, err := ch.QueueDeclare(queue, true, false, false, false, args); err != nil {
		return err
	}
	return ch.QueueBind(queue, key, exchange, false, nil)
}

// AwaitConfirms waits for RabbitMQ's answers, and returns an error unless all are acks.
func AwaitConfirms(ctx context.Context, confirms ...*amqp.DeferredConfirmation) error {
	for _, confirm := range confirms {
		if acked, err := confirm.WaitContext(ctx); err != nil || !acked {
			return errors.Join(errors.New("RabbitMQ has not confirmed a message"), err)
		}
	}
	return nil
}

// Percentile returns the value that p percent of the values are below, or 0 if there are none. It does not change their order.
func Percentile[T float64 | time.Duration](values []T, p float64) T {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	if p == 50 && len(sorted)%2 == 0 {
		return (sorted[len(sorted)/2-1] + sorted[len(sorted)/2]) / 2
	}
	return sorted[min(int(p/100*float64(len(sorted))), len(sorted)-1)]
}

// Milliseconds converts d to milliseconds.
func Milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
