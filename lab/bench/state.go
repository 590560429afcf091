package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Scenarios prepare the table as its users would: with the columns of producers, the function discard, and the relay itself. So they work
// with every version of the schema.

// tooLongSQL is an SQL expression for a routing key that the table accepts, but AMQP does not. The relay makes its event DEAD at once.
const tooLongSQL = `repeat('é', 128)`

// fillWith inserts n events with additional columns. values has their SQL expressions, in which i is the number of the event.
func (sb *sandbox) fillWith(ctx context.Context, n int, columns, values string) error {
	return insertInChunks(0, n, func(from, to int) error {
		_, err := sb.db.Exec(ctx, `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, `+columns+`)
			select 'order', 'order-' || i % 1000, 'order.created', `+payloadSQL+`::json, `+values+`
			from generate_series($1::int, $2::int) i`, from, to, payloadSize)
		return err
	})
}

// fillDead creates a DEAD event for each of n ordering keys, beginning with "key 0".
func (sb *sandbox) fillDead(ctx context.Context, n int) error {
	if err := sb.fillWith(ctx, n, "ordering_key, routing_key", "'key ' || i, "+tooLongSQL); err != nil {
		return err
	}
	if err := sb.processEvents(ctx); err != nil {
		return err
	}
	return sb.checkCount(ctx, "DEAD", n)
}

// discardNewest discards the n newest events that are not PUBLISHED.
func (sb *sandbox) discardNewest(ctx context.Context, n int) error {
	_, err := sb.db.Exec(ctx, `with newest as (
			select id, sequence from outbox.events where status <> 'PUBLISHED' order by sequence desc limit $1)
		select count(*) from (select array_agg(id) as ids from newest group by sequence / 5000) chunks, outbox.discard(ids, 'benchmark')`, n)
	if err != nil {
		return fmt.Errorf("discarding events: %w", err)
	}
	return sb.checkCount(ctx, "DISCARDED", n)
}

// checkCount returns an error unless exactly want events have the status.
func (sb *sandbox) checkCount(ctx context.Context, status string, want int) error {
	var got int
	if err := sb.db.QueryRow(ctx, "select count(*) from outbox.events where status::text = $1", status).Scan(&got); err != nil {
		return err
	}
	if got != want {
		return fmt.Errorf("%d events are %s, expected %d", got, status, want)
	}
	return nil
}

// processEvents runs a relay until it has published each event in the table, made it DEAD, or found that it has to wait. The status does not
// show the last case, so processEvents inserts one more event, which the relay reaches after the others. The messages are dropped.
func (sb *sandbox) processEvents(ctx context.Context) error {
	if err := (outbox{}).fill(ctx, sb, 0, 1); err != nil {
		return err
	}
	consumer, err := sb.consume(0)
	if err != nil {
		return err
	}
	defer consumer.stop()
	relay, err := (outbox{}).start(ctx, sb)
	if err != nil {
		return err
	}
	if err := errors.Join(sb.awaitProcessed(ctx), relay.stop()); err != nil {
		return err
	}
	consumer.stop()
	ch, err := sb.broker.Channel()
	if err != nil {
		return err
	}
	_, err = ch.QueuePurge(sb.name, false)
	return errors.Join(err, ch.Close())
}

// awaitProcessed waits until no event is in flight, and only events are PENDING that may have to wait for their time or their ordering key.
func (sb *sandbox) awaitProcessed(ctx context.Context) error {
	timeout := 5 * time.Minute
	if sb.bench.large {
		timeout = 30 * time.Minute
	}
	for deadline := now() + timeout; now() < deadline; {
		began := now()
		var busy bool
		err := sb.db.QueryRow(ctx, `select exists (select from outbox.events where status = 'PUBLISHING'
			or status = 'PENDING' and (ordering_key is null and available_at <= now() or routing_key = `+tooLongSQL+`))`).Scan(&busy)
		if err != nil || !busy {
			return err
		}
		// The query may read the whole table, so leave most of the time to the relay.
		if err := sleep(ctx, 100*time.Millisecond+5*(now()-began)); err != nil {
			return err
		}
	}
	return fmt.Errorf("the relay has not processed the events within %s", timeout)
}

// vacuum vacuums the table and writes it to disk. Otherwise PostgreSQL would do so during the measurement.
func (sb *sandbox) vacuum(ctx context.Context) error {
	if _, err := sb.db.Exec(ctx, "vacuum analyze outbox.events"); err != nil {
		return err
	}
	return sb.checkpoint(ctx)
}
