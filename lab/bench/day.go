package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const (
	liveType = "order.created" // event type and routing key of live events
	loadType = "order.updated" // event type and routing key of a disturbance's own events

	baselineDuration = 12 * time.Second // of the measurements without a mishap
	catchUpTimeout   = 5 * time.Second  // for events to arrive after the writers have ended
)

// liveEvents are the events whose latency the scenario day measures.
var liveEvents = stream{rate: 100, writers: 4}

// mishap is a part of the scenario day.
type mishap struct {
	name    string
	report  func(ctx context.Context, b *bench, undisturbed dayResult) error
	compare func(ctx context.Context, b *bench) error // replaces report with -against
}

func mishaps() (all []mishap) {
	for _, d := range disturbances {
		all = append(all, mishap{d.name, d.report, compareMishap(d.system, d.figures)})
	}
	for _, c := range crowds {
		all = append(all, mishap{c.name, c.report, compareMishap(c.system, c.figures)})
	}
	for _, f := range failures {
		report := func(ctx context.Context, b *bench, _ dayResult) error { return f.report(ctx, b) }
		all = append(all, mishap{f.name, report, f.report})
	}
	return all
}

func dayParts() (names []string) {
	for _, m := range mishaps() {
		names = append(names, m.name)
	}
	return names
}

// day measures the latency of live events, alone and beside each mishap.
func day(ctx context.Context, b *bench) error {
	if b.against != "" {
		return compareDays(ctx, b)
	}
	alone, err := b.measureDay(ctx, disturbance{name: "undisturbed"}, b.scaledDuration(baselineDuration))
	if err != nil {
		return err
	}
	b.report.addLatency("undisturbed, live events", alone.live.lags, nil, latencyGoals{})
	for _, m := range mishaps() {
		if b.parts.MatchString(m.name) {
			if err := m.report(ctx, b, alone); err != nil {
				return fmt.Errorf("%s: %w", m.name, err)
			}
		}
	}
	return nil
}

// length returns how long the disturbance lasts.
func (d disturbance) length(b *bench) time.Duration {
	return b.scaledDuration(max(b.duration, d.minDuration))
}

// report measures a disturbance and its control, which has the same load without the mishap, and adds both to the report.
func (d disturbance) report(ctx context.Context, b *bench, alone dayResult) (err error) {
	hasLoad, length := d.load.rate > 0, d.length(b)
	var control dayResult
	if hasLoad {
		control, err = b.measureDay(ctx, disturbance{name: d.name + ", control", load: d.load, system: d.system}, b.scaledDuration(baselineDuration))
		if err != nil {
			return err
		}
	}
	r, err := b.measureDay(ctx, d, length)
	if err != nil {
		return err
	}
	addLatencies := func(name string, live, load []float64) {
		b.report.addLatency(name+", live events against undisturbed", live, alone.live.lags, d.undisturbed)
		if hasLoad {
			b.report.addLatency(name+", live events against control", live, control.live.lags, d.control)
			b.report.addLatency(name+", own events against control", load, control.load.lags, latencyGoals{})
		}
	}
	addLatencies(d.name, r.live.lags, r.load.lags)
	if b.duration >= time.Minute {
		addLatencies(d.name+", last fifth", r.live.lastFifth(), r.load.lastFifth())
	}
	if hasLoad {
		written := float64(len(r.load.lags)) / length.Seconds()
		b.report.add(d.name+", own events written, against planned", "/s", written, float64(d.load.rate), atLeast(0.95))
		b.report.add(d.name+", own events behind at the end", "events", float64(r.load.behind), 0, noGoal)
	}
	b.report.add(d.name+", copies of events", "messages", float64(r.copies), 0, noGoal)
	name := fmt.Sprintf("%s, all events missing %s after the end", d.name, catchUpTimeout)
	b.report.add(name, "events", float64(r.live.missing+r.load.missing), 0, atMost(0))
	return nil
}

// addLatency adds the lines for p50 and p99. against may be nil.
func (r *report) addLatency(name string, lags, against []float64, goals latencyGoals) {
	r.add(name+", p50", "ms", kit.Percentile(lags, 50), kit.Percentile(against, 50), goals.p50)
	r.add(name+", p99", "ms", kit.Percentile(lags, 99), kit.Percentile(against, 99), goals.p99)
}

// dayResult is the result of live events and of a disturbance's own events.
type dayResult struct {
	live, load streamResult
	copies     int64 // messages that repeated an event of either kind
}

// measureDay measures live events beside a disturbance, in a new sandbox.
func (b *bench) measureDay(ctx context.Context, d disturbance, length time.Duration) (r dayResult, err error) {
	err = b.withTwoQueues(ctx, d.system, d.prepare, liveEvents.events(length), d.load.events(length), func(f *flow, load *consumer) error {
		mishap := startBackground(ctx, func(ctx context.Context) error {
			if d.run == nil {
				return nil
			}
			return d.run(f.sandbox, ctx)
		})
		r, err = f.measureStreams(ctx, d.load, load, length)
		b.log("%s: live: %s", d.name, r.live)
		if d.load.rate > 0 {
			b.log("%s: own: %s", d.name, r.load)
		}
		return errors.Join(err, mishap.stop())
	})
	return r, err
}

// withTwoQueues starts a system in a new sandbox, whose queue receives only live events. Those of loadType go to a second queue, whose consumer
// measure gets. s is nil for outbox-relay. prepare runs before the system starts, unless it is nil.
func (b *bench) withTwoQueues(ctx context.Context, s system, prepare func(*sandbox, context.Context) error, liveCount, loadCount int,
	measure func(f *flow, load *consumer) error,
) error {
	return b.withSandbox(ctx, classic, func(sb *sandbox) error {
		if sb.system = s; s == nil {
			sb.system = outbox{kill: true}
		}
		err := sb.system.prepare(ctx, sb)
		if err == nil && prepare != nil {
			err = prepare(sb, ctx)
		}
		if err := errors.Join(err, sb.checkpoint(ctx)); err != nil {
			return err
		}
		queue := sb.name + "_load"
		_, err = sb.ch.QueueDeclare(queue, true, true, false, false, nil) // deleted when its consumer stops
		err = errors.Join(err, sb.ch.QueueBind(queue, loadType+".#", sb.name, false, nil),
			sb.ch.QueueBind(sb.name, liveType, sb.name, false, nil), sb.ch.QueueUnbind(sb.name, "#", sb.name, nil))
		if err != nil {
			return fmt.Errorf("declaring queue %s: %w", queue, err)
		}
		load, err := sb.consume(queue, loadCount)
		if err != nil {
			return err
		}
		defer load.stop()
		return sb.runFlow(ctx, sb.system, liveCount, func(f *flow) error { return measure(f, load) })
	})
}

// measureStreams writes live events and load for length, waits at most catchUpTimeout for them to arrive, and stops both consumers.
func (f *flow) measureStreams(ctx context.Context, load stream, loadConsumer *consumer, length time.Duration) (r dayResult, err error) {
	var liveInserts, loadInserts []time.Duration
	g, writing := errgroup.WithContext(ctx)
	g.Go(func() (err error) {
		liveInserts, err = f.sandbox.writeStream(writing, liveEvents, liveType, length)
		return err
	})
	g.Go(func() (err error) {
		loadInserts, err = f.sandbox.writeStream(writing, load, loadType, length)
		return err
	})
	if err := g.Wait(); err != nil {
		return r, err
	}
	written := now()
	catchingUp, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	for _, err := range []error{f.await(catchingUp, countInserted(liveInserts)), loadConsumer.await(catchingUp, countInserted(loadInserts))} {
		if err != nil && !errors.Is(err, context.DeadlineExceeded) {
			return r, err
		}
	}
	f.consumer.stop()
	loadConsumer.stop()
	ended := now()
	return dayResult{
		live:   summarizeStream(liveInserts, f.consumer.at, written, ended),
		load:   summarizeStream(loadInserts, loadConsumer.at, written, ended),
		copies: f.consumer.duplicates.Load() + loadConsumer.duplicates.Load(),
	}, nil
}
