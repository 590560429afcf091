package main

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// withKeys is outbox-relay with events that have one of a number of ordering keys, chosen at random.
type withKeys struct {
	outbox
	keys int
}

func (o withKeys) name() string { return fmt.Sprintf("%s, %d ordering keys", o.outbox.name(), o.keys) }

func (o withKeys) insert(ctx context.Context, tx pgx.Tx, payload []byte) error {
	_, err := tx.Exec(ctx, `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key)
		values ('order', 'order-42', 'order.created', $1, 'key ' || (random() * $2)::int)`, payload, o.keys-1)
	return err
}

func (o withKeys) fill(ctx context.Context, sb *sandbox, from, n int) error {
	return insertInChunks(from, n, func(from, to int) error {
		_, err := sb.db.Exec(ctx, `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key)
			select 'order', 'order-' || i % 1000, 'order.created', `+payloadSQL+`::json, 'key ' || (random() * $4)::int
			from generate_series($1::int, $2::int) i`, from, to, payloadSize, o.keys-1)
		return err
	})
}

// ordered measures what ordering keys cost: a drain with many keys and latency, against events without keys; and a drain of a single key,
// against a client that publishes one message after another and awaits each confirm.
func ordered(ctx context.Context, b *bench) error {
	n := b.scaled(50_000)
	w := workload{writers: 4, rate: 200, length: b.scaledDuration(15 * time.Second)}
	return b.eachRound(ctx, func(ctx context.Context) error {
		without, err := b.measureDrain(ctx, outbox{}, classic, n)
		if err != nil {
			return err
		}
		with, err := b.measureDrain(ctx, withKeys{keys: 10_000}, classic, n)
		if err != nil {
			return err
		}
		b.report.add("drain with 10,000 ordering keys, against none", "/s", with.rate, without.rate, atLeast(0.8))

		single, err := b.measureDrain(ctx, withKeys{keys: 1}, classic, n/5)
		if err != nil {
			return err
		}
		floor, err := b.measureSequentialPublish(ctx, n/5)
		if err != nil {
			return err
		}
		b.report.add("drain of a single ordering key, against publishing one by one", "/s", single.rate, floor, atLeast(0.5))

		lagsWithout, err := b.measureLatency(ctx, outbox{}, w)
		if err != nil {
			return err
		}
		lags, err := b.measureLatency(ctx, withKeys{keys: 1000}, w)
		if err != nil {
			return err
		}
		b.report.add("latency at 200/s with ordering keys, p50, against none", "ms", percentile(lags, 50), percentile(lagsWithout, 50), atMost(1.1))
		b.report.add("latency at 200/s with ordering keys, p99, against none", "ms", percentile(lags, 99), percentile(lagsWithout, 99), noGoal)
		return nil
	})
}

// measureSequentialPublish returns the rate at which a client publishes n messages if it awaits each confirm before the next message.
func (b *bench) measureSequentialPublish(ctx context.Context, n int) (perSecond float64, err error) {
	err = b.withSandbox(ctx, classic, func(sb *sandbox) error {
		ch, err := sb.confirmChannel()
		if err != nil {
			return err
		}
		consumer, err := sb.consume(n) // because RabbitMQ confirms sooner if it can deliver the message at once
		if err != nil {
			return err
		}
		defer consumer.stop()
		began := now()
		for i := range n {
			confirm, err := ch.PublishWithDeferredConfirm(sb.name, "order.created", true, false, message(i, payload(i)))
			if err != nil {
				return err
			}
			if acked, err := confirm.WaitContext(ctx); err != nil || !acked {
				return fmt.Errorf("message %d was not confirmed: %w", i, err)
			}
		}
		perSecond = float64(n) / (now() - began).Seconds()
		b.log("publishing one by one: %.0f/s", perSecond)
		return nil
	})
	return perSecond, err
}
