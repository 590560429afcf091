package main

import (
	"context"
	"fmt"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// latency measures the time from just before COMMIT is sent until the message arrives at the consumer. The floor is the time of only a
// NOTIFY plus the time of only a publish, at the same rate.
func latency(ctx context.Context, b *bench) error {
	for _, step := range []struct {
		rate     int
		p50, p99 goal
	}{{200, atMost(1.4), atMost(4)}, {2000, atMost(3), noGoal}} {
		w := workload{writers: 4, rate: step.rate, length: b.scaledDuration(15 * time.Second)}
		before, err := b.measureLatencyFloor(ctx, w)
		if err != nil {
			return fmt.Errorf("the floor: %w", err)
		}
		lags, err := b.measureLatency(ctx, outbox{}, w)
		if err != nil {
			return err
		}
		after, err := b.measureLatencyFloor(ctx, w)
		if err != nil {
			return fmt.Errorf("the floor: %w", err)
		}
		floor := (before + after) / 2
		name := fmt.Sprintf("latency at %d/s, ", step.rate)
		b.report.add(name+"p50", "ms", kit.Percentile(lags, 50), floor, step.p50)
		b.report.add(name+"p99", "ms", kit.Percentile(lags, 99), floor, step.p99)
		b.report.add(name+"max", "ms", kit.Percentile(lags, 100), floor, noGoal)
	}
	return nil
}

// measureLatency measures a system in a new sandbox, and returns the latency of each event in milliseconds.
func (b *bench) measureLatency(ctx context.Context, c system, w workload) (lags []float64, err error) {
	err = b.withFlow(ctx, c, w.events(), func(f *flow) error {
		committing, err := f.sandbox.write(ctx, w, c.insert)
		if err != nil {
			return fmt.Errorf("writing: %w", err)
		}
		if err := f.await(ctx, len(committing)); err != nil {
			return err
		}
		lags = lagsOf(committing, f.consumer.at)
		b.log("latency at %d/s, %s: %s", w.rate, c.name(), formatPercentiles(lags))
		return nil
	})
	return lags, err
}

// lagsOf returns the differences between from and to in milliseconds.
func lagsOf(from, to []time.Duration) []float64 {
	lags := make([]float64, len(from))
	for i := range from {
		lags[i] = kit.Milliseconds(to[i] - from[i])
	}
	return lags
}

// formatPercentiles formats the percentiles of latencies for the log.
func formatPercentiles(lags []float64) string {
	return fmt.Sprintf("p50 %.2f, p90 %.2f, p99 %.2f, max %.2f ms", kit.Percentile(lags, 50), kit.Percentile(lags, 90),
		kit.Percentile(lags, 99), kit.Percentile(lags, 100))
}
