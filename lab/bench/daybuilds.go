package main

import (
	"context"
	"fmt"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// compareDays is the scenario day with -against. Each mishap is compared with the same mishap of the other build, so it needs no controls.
func compareDays(ctx context.Context, b *bench) error {
	undisturbed := disturbance{name: "undisturbed"}
	if err := b.compareBuilds(ctx, undisturbed.figures); err != nil {
		return err
	}
	for _, m := range mishaps() {
		if b.parts.MatchString(m.name) {
			if err := m.compare(ctx, b); err != nil {
				return fmt.Errorf("%s: %w", m.name, err)
			}
		}
	}
	return nil
}

// compareMishap returns a function that measures a mishap of the system s with both builds, or only once if s is River.
func compareMishap(s system, measure measureBuild) func(context.Context, *bench) error {
	return func(ctx context.Context, b *bench) error {
		if _, isRiver := s.(riverJobs); !isRiver {
			return b.compareBuilds(ctx, measure)
		}
		figures, err := measure(ctx, b, outbox{})
		b.report.addFigures(figures, nil)
		return err
	}
}

// withBuild returns the system of a mishap, with the given build as its outbox-relay.
func withBuild(s system, build outbox) system {
	build.kill = true
	switch s.(type) {
	case nil:
		return build
	case distant:
		return distant{build}
	default:
		return s
	}
}

func (d disturbance) figures(ctx context.Context, b *bench, build outbox) ([]figure, error) {
	d.system = withBuild(d.system, build)
	length := d.length(b)
	r, err := b.measureDay(ctx, d, length)
	figures := latencyFigures(d.name+", live events", r.live.lags)
	if d.load.rate > 0 {
		figures = append(figures, latencyFigures(d.name+", own events", r.load.lags)...)
		figures = append(figures, figure{d.name + ", own events written", "/s", float64(len(r.load.lags)) / length.Seconds(), noGoal})
	}
	return append(figures, figure{d.name + ", missing", "events", float64(r.live.missing + r.load.missing), noGoal}), err
}

func (c crowd) figures(ctx context.Context, b *bench, build outbox) ([]figure, error) {
	c.system = withBuild(c.system, build)
	r, err := b.measureCrowd(ctx, c, liveEvents)
	name := fmt.Sprintf("%s of %d", c.name, c.events(b))
	return append(latencyFigures(name+", live events", r.during.lags),
		figure{name + ", own events", "/s", r.rate, noGoal},
		figure{name + ", missing", "events", float64(r.before.missing + r.during.missing + r.behind), noGoal}), err
}

func latencyFigures(name string, lags []float64) []figure {
	return []figure{{name + ", p50", "ms", kit.Percentile(lags, 50), noGoal}, {name + ", p99", "ms", kit.Percentile(lags, 99), noGoal}}
}
