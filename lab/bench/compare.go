package main

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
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
	{"drain-schemas", compareDrainOfSchemas},
	{"start-schemas", compareStartOfSchemas},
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

// compareDrainOfSchemas measures a running relay whose 100 outboxes get a backlog at the same moment.
func compareDrainOfSchemas(ctx context.Context, b *bench, build outbox) (figures []figure, err error) {
	const eventsEach = 1000
	err = b.withTenants(ctx, build, 100, func(t *tenantFlow) error {
		time.Sleep(5 * time.Second) // until it has started all outboxes
		if err := t.installation.fillEach(ctx, eventsEach); err != nil {
			return err
		}
		committed, n := now(), eventsEach*len(t.inserts)
		err := t.await(ctx, n)
		figures = []figure{{"drain of 100 outboxes", "/s", float64(n) / (now() - committed).Seconds(), noGoal}}
		return err
	})
	return figures, err
}

// compareStartOfSchemas measures the time from the start of a relay until an event of each of 200 outboxes has arrived.
func compareStartOfSchemas(ctx context.Context, b *bench, build outbox) (figures []figure, err error) {
	err = b.withInstallation(ctx, layout{schemas: manyTenants, build: build}, func(in *installation) error {
		if err := in.fillEach(ctx, 1); err != nil {
			return err
		}
		d, err := in.sandbox.drain(ctx, in.relay, len(in.schemas))
		const name = "start of 200 outboxes"
		figures = []figure{
			{name + ", until the last event", "s", float64(len(in.schemas)) / d.total, noGoal},
			{name + ", CPU of the relay", "s", d.cpu.Seconds(), noGoal},
			{name + ", CPU of PostgreSQL", "s", d.servers.postgres.Seconds(), noGoal},
		}
		return err
	})
	return figures, err
}

// fillEach inserts n events into each outbox, in one transaction. Their numbers begin with 0.
func (in *installation) fillEach(ctx context.Context, n int) error {
	batch := &pgx.Batch{}
	for i, insert := range in.forEachSchema(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload)
		select 'order', 'order-42', 'order.created', ` + payloadSQL + `::json from generate_series($1::int, $2::int) i`) {
		batch.Queue(insert, i*n, (i+1)*n-1, payloadSize)
	}
	return in.sandbox.db.SendBatch(ctx, batch).Close()
}
