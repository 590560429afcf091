package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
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

// held measures latency and drain of other events while many events wait for a DEAD event with the same ordering key.
func held(ctx context.Context, b *bench) error {
	n, waiting := b.scaled(50_000), b.scaled(1_000_000)
	w := workload{writers: 4, rate: 200, length: b.scaledDuration(30 * time.Second)} // longer than several scan intervals
	return b.eachRound(ctx, func(ctx context.Context) error {
		without, base, err := b.measureBeside(ctx, w, n, 0, (*sandbox).prepareHeld)
		if err != nil {
			return err
		}
		lags, d, err := b.measureBeside(ctx, w, n, waiting, (*sandbox).prepareHeld)
		if err != nil {
			return err
		}
		name := strconv.Itoa(waiting) + " events of a key wait for a DEAD one, "
		b.report.add(name+"latency of others at 200/s, p50, against none", "ms", percentile(lags, 50), percentile(without, 50), noGoal)
		b.report.add(name+"latency of others at 200/s, p99, against none", "ms", percentile(lags, 99), percentile(without, 99), atMost(1.1))
		b.report.add(name+"drain of others, against none", "/s", d.rate, base.rate, atLeast(0.9))
		return nil
	})
}

// prepareHeld is like fillHeld, but also vacuums the table, because the relay has changed each event once.
func (sb *sandbox) prepareHeld(ctx context.Context, n int) error {
	if n == 0 {
		return nil
	}
	if err := sb.fillHeld(ctx, n); err != nil {
		return err
	}
	return sb.vacuum(ctx)
}

// fillHeld creates a DEAD event and n later ones with the same ordering key, and lets a relay find that they have to wait.
func (sb *sandbox) fillHeld(ctx context.Context, n int) error {
	if err := sb.fillDead(ctx, 1); err != nil {
		return err
	}
	if err := (withKeys{keys: 1}).fill(ctx, sb, 0, n); err != nil {
		return err
	}
	if err := sb.checkpoint(ctx); err != nil {
		return err
	}
	return sb.processEvents(ctx)
}

// freed discards a DEAD event for which many others wait, and measures how fast these are delivered. It returns an error if they arrive in the
// wrong order.
func freed(ctx context.Context, b *bench) error {
	n := b.scaled(20_000)
	if b.large {
		n = 1_000_000
	}
	return b.eachRound(ctx, func(ctx context.Context) error {
		return b.withSandbox(ctx, classic, func(sb *sandbox) error {
			if err := (outbox{}).prepare(ctx, sb); err != nil {
				return err
			}
			if err := sb.fillHeld(ctx, n); err != nil {
				return err
			}
			f, err := sb.begin(ctx, outbox{}, n)
			if err != nil {
				return err
			}
			took, err := f.discardAndAwait(ctx, n)
			if err = errors.Join(err, f.end()); err != nil {
				return err
			}
			if !slices.IsSorted(f.consumer.at[:n]) {
				return errors.New("the events arrived in the wrong order")
			}
			b.report.add(fmt.Sprintf("%d events that waited for a DEAD one, after it was discarded", n), "/s", float64(n)/took.Seconds(), 0, noGoal)
			return nil
		})
	})
}

// discardAndAwait discards the DEAD event, and returns the time until the n events that waited for it have arrived.
func (f *flow) discardAndAwait(ctx context.Context, n int) (time.Duration, error) {
	began := now()
	if _, err := f.sandbox.db.Exec(ctx, "select outbox.discard(array_agg(id), 'benchmark') from outbox.events where status = 'DEAD'"); err != nil {
		return 0, err
	}
	err := f.await(ctx, n)
	return now() - began, err
}
