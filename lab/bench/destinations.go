package main

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"
)

// writeToExchange returns a function that inserts rate events a second, until its context is done. exchange is an SQL expression.
func writeToExchange(rate int, exchange string) func(*sandbox, context.Context) error {
	return func(sb *sandbox, ctx context.Context) error {
		conn, err := pgx.Connect(ctx, sb.databaseURL)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
		for next := now(); ; next += time.Second / time.Duration(rate) {
			if err := sleep(ctx, next-now()); err != nil {
				return err
			}
			_, err := conn.Exec(ctx, `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, exchange)
				values ('order', 'order-42', $1, '{}', `+exchange+`)`, liveType)
			if err != nil {
				return err
			}
		}
	}
}

// declareFullQueue declares a queue that rejects all events of loadType, and those with routing keys that begin with "full.". The queue is
// deleted with the sandbox.
func (sb *sandbox) declareFullQueue(context.Context) error {
	ch, err := sb.broker.Channel()
	if err != nil {
		return err
	}
	queue := sb.name + "_full"
	_, err = ch.QueueDeclare(queue, false, false, true, false, amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
	return errors.Join(err, ch.QueueBind(queue, loadType+".#", sb.name, false, nil), ch.QueueBind(queue, "full.#", sb.name, false, nil), ch.Close())
}

// fillForFullQueue inserts many events that a queue rejects. The relay has tried each once when the measurement begins.
func (sb *sandbox) fillForFullQueue(ctx context.Context) error {
	return errors.Join(sb.declareFullQueue(ctx), sb.fillWith(ctx, sb.bench.scaled(100_000), "routing_key", "'full.' || i"))
}
