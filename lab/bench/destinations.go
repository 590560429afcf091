package main

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// writeToExchange returns a function that inserts rate events a second, until its context is done. exchange is an SQL expression.
func writeToExchange(rate int, exchange string) func(*sandbox, context.Context) error {
	return func(sb *sandbox, ctx context.Context) error {
		return kit.WithConn(ctx, sb.databaseURL, func(conn *pgx.Conn) (err error) {
			for next := now(); err == nil && kit.Sleep(ctx, next-now()) == nil; next += time.Second / time.Duration(rate) {
				_, err = conn.Exec(ctx, `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, exchange)
					values ('order', 'order-42', $1, '{}', `+exchange+`)`, liveType)
			}
			return err
		})
	}
}

// declareFullQueue declares a queue that rejects all events of loadType, and those with routing keys that begin with "full.". The queue is
// deleted with the sandbox.
func (sb *sandbox) declareFullQueue(context.Context) error {
	queue := sb.name + "_full"
	_, err := sb.ch.QueueDeclare(queue, false, false, true, false, amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
	return errors.Join(err, sb.ch.QueueBind(queue, loadType+".#", sb.name, false, nil), sb.ch.QueueBind(queue, "full.#", sb.name, false, nil))
}

// fillForFullQueue inserts many events that a queue rejects. The relay has tried each once when the measurement begins.
func (sb *sandbox) fillForFullQueue(ctx context.Context) error {
	return errors.Join(sb.declareFullQueue(ctx), sb.fillWith(ctx, 0, sb.bench.scaled(100_000), "routing_key", "'full.' || i"))
}
