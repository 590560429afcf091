package main

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// peers compares alternatives with outbox-relay in the same round. They also publish with confirms. They run in this process, which is an
// advantage for them.
func peers(ctx context.Context, b *bench) error {
	w := workload{writers: 4, rate: 200, length: b.scaledDuration(15 * time.Second)}
	n := b.scaled(20_000)
	relayLags, err := b.measureLatency(ctx, outbox{}, w)
	if err != nil {
		return err
	}
	relayDrain, err := b.measureDrain(ctx, outbox{}, classic, n)
	if err != nil {
		return err
	}
	for _, c := range []system{notifyLoop{}, watermillForwarder{}, riverJobs{}} {
		lags, err := b.measureLatency(ctx, c, w)
		if err != nil {
			return err
		}
		d, err := b.measureDrain(ctx, c, classic, n)
		if err != nil {
			return err
		}
		b.report.add(c.name()+", latency at 200/s, p50, against outbox-relay", "ms", kit.Percentile(lags, 50),
			kit.Percentile(relayLags, 50), atLeast(1))
		b.report.add(c.name()+", latency at 200/s, p99, against outbox-relay", "ms", kit.Percentile(lags, 99),
			kit.Percentile(relayLags, 99), noGoal)
		b.report.add(c.name()+", drain, against outbox-relay", "/s", d.rate, relayDrain.rate, noGoal)
	}
	return nil
}
