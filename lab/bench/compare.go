package main

import (
	"context"
	"fmt"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// figure is a measured value.
type figure struct {
	name, unit string
	value      float64
}

// measureBuild measures one build in a new database, which this build migrates. The order of the figures is the same for each build.
type measureBuild func(ctx context.Context, b *bench, build outbox) ([]figure, error)

// comparisons are the parts of the scenario compare.
var comparisons = []struct {
	name    string
	measure measureBuild
}{
	{"latency-low", compareLatency("latency at 200/s", 200, 0)},
	{"latency-high", compareLatency("latency at 2000/s", 2000, 0)},
	{"latency-keys", compareLatency("latency at 200/s with 1,000 ordering keys", 200, 1000)},
	{"drain-classic", compareDrain("drain, classic queue", classic, 50_000, 0)},
	{"drain-quorum", compareDrain("drain, quorum queue", quorum, 50_000, 0)},
	{"drain-keys", compareDrain("drain with 10,000 ordering keys", classic, 50_000, 10_000)},
	{"drain-one-key", compareDrain("drain of a single ordering key", classic, 10_000, 1)},
	{"writers", compareWriters},
}

func compareParts() (names []string) {
	for _, c := range comparisons {
		names = append(names, c.name)
	}
	return names
}

// compare compares two builds of outbox-relay, -relay and -against. Each part measures one build right after the other. Their order changes
// with each round, so that neither has an advantage.
func compare(ctx context.Context, b *bench) (err error) {
	builds, first := [2]outbox{{}, {program: b.against}}, b.round%2
	for _, c := range comparisons {
		if !b.parts.MatchString(c.name) {
			continue
		}
		var figures [2][]figure
		for _, i := range []int{first, 1 - first} {
			if figures[i], err = c.measure(ctx, b, builds[i]); err != nil {
				return fmt.Errorf("%s, %s: %w", c.name, builds[i].name(), err)
			}
		}
		for i, f := range figures[0] {
			b.report.add(f.name, f.unit, f.value, figures[1][i].value, noGoal)
		}
	}
	return nil
}

func compareLatency(name string, rate, keys int) measureBuild {
	return func(ctx context.Context, b *bench, build outbox) ([]figure, error) {
		build.keys = keys
		lags, err := b.measureLatency(ctx, build, workload{writers: 4, rate: rate, length: b.scaledDuration(15 * time.Second)})
		return []figure{{name + ", p50", "ms", kit.Percentile(lags, 50)}, {name + ", p99", "ms", kit.Percentile(lags, 99)}}, err
	}
}

func compareDrain(name, queue string, events, keys int) measureBuild {
	return func(ctx context.Context, b *bench, build outbox) ([]figure, error) {
		n := b.scaled(events)
		build.keys = keys
		d, err := b.measureDrain(ctx, build, queue, n)
		return []figure{
			{name, "/s", d.rate},
			{name + ", CPU of the relay", "µs an event", perEvent(d.cpu, n)},
			{name + ", CPU of PostgreSQL", "µs an event", perEvent(d.servers.postgres, n)},
		}, err
	}
}
