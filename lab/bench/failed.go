package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// failed measures latency and drain of new events while a million FAILED events wait for their retry.
func failed(ctx context.Context, b *bench) error {
	n, waiting := b.scaled(50_000), b.scaled(1_000_000)
	w := workload{writers: 4, rate: 200, length: b.scaledDuration(15 * time.Second)}
	return b.eachRound(ctx, func(ctx context.Context) error {
		without, base, err := b.measureBeside(ctx, w, n, 0, (*sandbox).fillFailed)
		if err != nil {
			return err
		}
		lags, d, err := b.measureBeside(ctx, w, n, waiting, (*sandbox).fillFailed)
		if err != nil {
			return err
		}
		name := fmt.Sprintf("%d FAILED waiting, ", waiting)
		b.report.add(name+"latency at 200/s, p50, against none", "ms", percentile(lags, 50), percentile(without, 50), atMost(1.1))
		b.report.add(name+"latency at 200/s, p99, against none", "ms", percentile(lags, 99), percentile(without, 99), noGoal)
		b.report.add(name+"drain, against none", "/s", d.rate, base.rate, atLeast(0.9))
		return nil
	})
}

// measureBeside measures latency and drain of n new events in a table with other events that wait. fill inserts these, and waiting is their
// number.
func (b *bench) measureBeside(
	ctx context.Context, w workload, n, waiting int, fill func(sb *sandbox, ctx context.Context, n int) error,
) (lags []float64, d drainResult, err error) {
	err = b.withSandbox(ctx, classic, func(sb *sandbox) error {
		if err := (outbox{}).prepare(ctx, sb); err != nil {
			return err
		}
		if err := fill(sb, ctx, waiting); err != nil {
			return err
		}
		f, err := sb.begin(ctx, outbox{}, w.events())
		if err != nil {
			return err
		}
		lags, err = f.latency(ctx, w)
		if err = errors.Join(err, f.end()); err != nil {
			return err
		}
		if err := (outbox{}).fill(ctx, sb, 0, n); err != nil {
			return err
		}
		d, err = sb.drain(ctx, outbox{}, n, n)
		b.log("drain of %d beside %d that wait: %s", n, waiting, d)
		return err
	})
	return lags, d, err
}

// fillFailed creates n FAILED events whose retry is due tomorrow. A relay would retry them much sooner, so they are scheduled events whose
// status is changed by hand.
func (sb *sandbox) fillFailed(ctx context.Context, n int) error {
	if n == 0 {
		return nil
	}
	if err := sb.fillWith(ctx, n, "available_at", "now() + interval '1 day' + i * interval '1 ms'"); err != nil {
		return err
	}
	if err := sb.processEvents(ctx); err != nil {
		return err
	}
	_, err := sb.db.Exec(ctx, `update outbox.events set status = 'FAILED', attempts = 1, last_error = 'RabbitMQ did not take it'
		where status = 'PENDING'`)
	if err != nil {
		return fmt.Errorf("making events FAILED: %w", err)
	}
	return sb.vacuum(ctx)
}
