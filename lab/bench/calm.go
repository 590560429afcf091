package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// calmDay is a part of the scenario calm.
type calmDay struct {
	part, name string
	rate       int  // events a second
	together   bool // whether each system gets the rate all the time, because it is too low for turns
	keys       int  // number of ordering keys; 0 means none
	schemas    int  // number of outboxes of each relay; 0 means 1

	peers   []system
	twin    bool // whether outbox-relay also runs a second time, as a check of the method
	standby bool // whether to measure again after each outbox-relay has got a standby
}

// calmDays are the parts of the scenario calm. README.md describes them.
var calmDays = []calmDay{
	{part: "pair", name: "200/s, no peers", rate: 200},
	{part: "all", name: "200/s", rate: 200, peers: []system{notifyFloor{}, notifyLoop{}, riverJobs{}}, twin: true, standby: true},
	{part: "keys", name: "200/s with 1,000 ordering keys", rate: 200, keys: 1000, standby: true},
	{part: "rare", name: "5/s", rate: 5, together: true, standby: true},
	{part: "schemas", name: "400/s in 100 outboxes", rate: 400, schemas: 100, standby: true},
	{part: "schemas-light", name: "100/s in 100 outboxes", rate: 100, schemas: 100, standby: true},
	{part: "busy", name: "2000/s", rate: 2000},
	// Watermill has a part of its own, because it polls all the time, also during the turns of others.
	{part: "watermill", name: "200/s beside Watermill", rate: 200, peers: []system{watermillForwarder{}}},
}

func calmParts() (names []string) {
	for _, d := range calmDays {
		names = append(names, d.part)
	}
	return names
}

// twinLabel is the name of the second copy of outbox-relay.
const twinLabel = "outbox-relay again"

// calm measures latency and CPU time of events that come one by one. The speed of a machine changes from minute to minute by more than the
// systems differ. So they all run at once, and take short turns with the traffic (turns.go).
func calm(ctx context.Context, b *bench) error {
	for _, d := range calmDays {
		if !b.parts.MatchString(d.part) {
			continue
		}
		err := d.withContestants(ctx, b, d.systems(b), nil, func(all []*contestant) error { return d.report(ctx, b, all) })
		if err != nil {
			return fmt.Errorf("%s: %w", d.part, err)
		}
	}
	return nil
}

// systems returns the systems to compare. The first is the build of -relay, and the second that of -against, if there is one.
func (d calmDay) systems(b *bench) (all []system) {
	builds := b.builds()
	if d.twin {
		builds = append(builds, outbox{label: twinLabel})
	}
	for _, build := range builds {
		build.keys = d.keys
		all = append(all, build)
	}
	for _, peer := range d.peers {
		all = append(all, peerProcess{peer})
	}
	return all
}

// withContestants starts each of the systems in a sandbox of its own, adds them to started, and calls measure while all run.
func (d calmDay) withContestants(ctx context.Context, b *bench, systems []system, started []*contestant, measure func([]*contestant) error) error {
	if len(systems) == 0 {
		return measure(started)
	}
	startOthers := func(f *flow, s system, app application) error {
		c := &contestant{flow: f, system: s, app: app, processes: []int{f.running.(*relayProcess).PID()}}
		return c.withWriters(ctx, func() error { return d.withContestants(ctx, b, systems[1:], append(started, c), measure) })
	}
	build, isRelay := systems[0].(outbox)
	if !isRelay {
		peer := systems[0]
		return b.withFlow(ctx, peer, maxCommits, func(f *flow) error { return startOthers(f, peer, application{system: peer}) })
	}
	return b.withInstallation(ctx, layout{schemas: d.schemas, build: build}, func(in *installation) error {
		app := application{inserts: in.forEachSchema(build.insertStatement())}
		return in.sandbox.runFlow(ctx, in.relay, maxCommits, func(f *flow) error { return startOthers(f, in.relay, app) })
	})
}

// report warms the systems up and measures them, first as they are, and then the relays with a standby each.
func (d calmDay) report(ctx context.Context, b *bench, all []*contestant) (err error) {
	// Each session of a relay has to plan the statements of each outbox, which takes about 40 events an outbox.
	warmUp := max(time.Second, time.Duration(40*b.scaled(d.schemas))*time.Second/time.Duration(d.rate))
	if _, err := b.takeTurns(ctx, all, traffic{rate: max(d.rate, 200), length: warmUp}); err != nil {
		return err
	}
	if err := d.compare(ctx, b, d.name, all); err != nil || !d.standby {
		return err
	}
	relays := slices.DeleteFunc(slices.Clone(all), func(c *contestant) bool {
		build, isRelay := c.system.(outbox)
		return !isRelay || build.label == twinLabel
	})
	for _, c := range relays {
		standby, startErr := c.system.(outbox).run(c.sandbox)
		if startErr != nil {
			return startErr
		}
		defer func() { err = errors.Join(err, standby.stop()) }()
		c.processes = append(c.processes, standby.PID())
	}
	// The start of the standbys takes longer with many outboxes, and is not to be counted.
	if err := kit.Sleep(ctx, time.Second+warmUp/2); err != nil {
		return err
	}
	return d.compare(ctx, b, d.name+", with a standby", relays)
}

// compare measures the systems, and adds their figures to the report. They are compared with the build of -against, or else with that of
// -relay. The twin is always compared with that of -relay.
func (d calmDay) compare(ctx context.Context, b *bench, name string, all []*contestant) error {
	t := traffic{rate: d.rate, length: b.length(), together: d.together}
	if d.together {
		t.length *= 3 // for enough events
	}
	results, err := b.takeTurns(ctx, all, t)
	if err != nil {
		return err
	}
	reference := len(b.builds()) - 1
	for i, c := range all {
		prefix := name + ", " + c.system.name()
		r := results[i]
		b.log("%s: %d events, %s", prefix, len(r.lags), formatPercentiles(r.lags))
		switch {
		case c.system.name() == twinLabel:
			b.report.addFigures(r.figures(prefix+" against outbox-relay", near(0.05)), results[0].figures("", noGoal))
		case i == reference:
			b.report.addFigures(r.figures(prefix, noGoal), nil)
		default:
			b.report.addFigures(r.figures(prefix+" against "+all[reference].system.name(), noGoal), results[reference].figures("", noGoal))
		}
	}
	return nil
}

// figures returns the lines of the report. The goal is for all but p99, which varies too much.
func (r turnsResult) figures(name string, g goal) []figure {
	n := len(r.lags)
	return []figure{
		{name + ", p50", "ms", kit.Percentile(r.lags, 50), g},
		{name + ", p99", "ms", kit.Percentile(r.lags, 99), noGoal},
		{name + ", CPU of the relay", "µs an event", perEvent(r.relay, n), g},
		{name + ", CPU of its sessions in PostgreSQL", "µs an event", perEvent(r.sessions, n), g},
		{name + ", CPU of the writers' sessions", "µs an event", perEvent(r.writers, n), g},
	}
}
