package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// memory measures the peak resident memory of the relay while it publishes a backlog, of small events and of large ones.
func memory(ctx context.Context, b *bench) error {
	return b.eachRound(ctx, func(ctx context.Context) error {
		small, err := b.measureDrain(ctx, outbox{}, classic, b.scaled(200_000))
		if err != nil {
			return err
		}
		b.report.add("memory, peak at full drain of small events", "MiB", small.memory, 0, atMost(64))
		n := b.scaled(1000)
		return b.withSandbox(ctx, classic, func(sb *sandbox) error {
			if err := (outbox{}).prepare(ctx, sb); err != nil {
				return err
			}
			if err := sb.fillLarge(ctx, n, 1<<20); err != nil {
				return err
			}
			d, err := sb.drain(ctx, outbox{}, n)
			b.log("drain of %d events of 1 MiB: %s, %.0f MiB resident", n, d, d.memory)
			if err != nil {
				return err
			}
			name := fmt.Sprintf("%d events of 1 MiB, ", n)
			b.report.add(name+"memory, peak", "MiB", d.memory, 0, noGoal)
			b.report.add(name+"drain", "/s", d.rate, 0, noGoal)
			return nil
		})
	})
}

// fillLarge inserts n events with payloads of size bytes that can't be compressed.
func (sb *sandbox) fillLarge(ctx context.Context, n, size int) error {
	noise := make([]byte, size*3/4)
	if _, err := rand.Read(noise); err != nil {
		return err
	}
	text := base64.StdEncoding.EncodeToString(noise)
	_, err := sb.db.CopyFrom(ctx, pgx.Identifier{"outbox", "events"},
		[]string{"aggregate_type", "aggregate_id", "event_type", "payload"},
		pgx.CopyFromSlice(n, func(i int) ([]any, error) {
			body := fmt.Sprintf(`{"n":%d,"pad":"`, i)
			return []any{"order", "order-42", "order.created", body + text[:size-len(body)-2] + `"}`}, nil
		}))
	return err
}
