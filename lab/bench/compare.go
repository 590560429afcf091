package main

import (
	"context"
	"fmt"
)

// measureBuild measures one build in a new database, which this build migrates. The order of the figures is the same for each build.
type measureBuild func(ctx context.Context, b *bench, build outbox) ([]figure, error)

// comparisons are the parts of the scenario compare.
var comparisons = []struct {
	name    string
	measure measureBuild
}{
	{"drain-classic", compareDrain("drain, classic queue", classic, 50_000, 0)},
	{"drain-quorum", compareDrain("drain, quorum queue", quorum, 50_000, 0)},
	{"drain-keys", compareDrain("drain with 10,000 ordering keys", classic, 50_000, 10_000)},
	{"drain-one-key", compareDrain("drain of a single ordering key", classic, 10_000, 1)},
	{"writers", compareWriters},
	{"highest-rate", compareHighestRate},
	{"scheduled-alone", compareScheduled("scheduled events alone", stream{})},
	{"scheduled-live", compareScheduled("scheduled events beside live events", liveEvents)},
	{"pause", comparePause},
}

func compareParts() (names []string) {
	for _, c := range comparisons {
		names = append(names, c.name)
	}
	return names
}

// compare measures the selected comparisons.
func compare(ctx context.Context, b *bench) error {
	for _, c := range comparisons {
		if b.parts.MatchString(c.name) {
			if err := b.compareBuilds(ctx, c.measure); err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
		}
	}
	return nil
}

// builds returns the build of -relay, and that of -against if there is one.
func (b *bench) builds() []outbox {
	if b.against == "" {
		return []outbox{{}}
	}
	return []outbox{{}, {program: b.against, label: "the other build"}}
}

// compareBuilds measures one build right after the other, and adds the figures to the report. Their order changes with each round, so that
// neither has an advantage.
func (b *bench) compareBuilds(ctx context.Context, measure measureBuild) (err error) {
	builds := b.builds()
	var figures [2][]figure
	for turn := range builds {
		i := (turn + b.round) % len(builds)
		if figures[i], err = measure(ctx, b, builds[i]); err != nil {
			return fmt.Errorf("%s: %w", builds[i].name(), err)
		}
	}
	b.report.addFigures(figures[0], figures[1])
	return nil
}

func compareDrain(name, queue string, events, keys int) measureBuild {
	return func(ctx context.Context, b *bench, build outbox) ([]figure, error) {
		n := b.scaled(events)
		build.keys = keys
		d, err := b.measureDrain(ctx, build, queue, n)
		return []figure{
			{name, "/s", d.rate, noGoal},
			{name + ", CPU of the relay", "µs an event", perEvent(d.cpu, n), noGoal},
			{name + ", CPU of PostgreSQL", "µs an event", perEvent(d.servers.postgres, n), noGoal},
		}, err
	}
}
