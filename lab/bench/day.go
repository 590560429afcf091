package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	liveType = "order.created" // event type and routing key of live events
	loadType = "order.updated" // event type and routing key of a disturbance's own events

	baselineDuration = 12 * time.Second // of the measurements without a mishap
	catchUpTimeout   = 5 * time.Second  // for events to arrive after the writers have ended
)

// liveEvents are the events whose latency the scenario day measures.
var liveEvents = stream{rate: 100, writers: 4}

// day measures the latency of live events, alone and beside each disturbance and crowd.
func day(ctx context.Context, b *bench) (err error) {
	if b.plotFile != "" {
		defer func() { err = errors.Join(err, os.WriteFile(b.plotFile, b.plot.svg(), 0o600)) }()
	}
	return b.eachRound(ctx, func(ctx context.Context) error {
		alone, err := b.measureDay(ctx, disturbance{name: "undisturbed"}, b.scaledDuration(baselineDuration))
		if err != nil {
			return err
		}
		b.report.addLatency("undisturbed, live events", alone.live.lags, nil, latencyGoals{})
		b.plot.add("undisturbed", alone.live.lags)
		for _, d := range disturbances {
			if !b.parts.MatchString(d.name) {
				continue
			}
			if err := b.reportDisturbance(ctx, d, alone); err != nil {
				return fmt.Errorf("%s: %w", d.name, err)
			}
		}
		for _, c := range crowds {
			if !b.parts.MatchString(c.name) {
				continue
			}
			if err := b.reportCrowd(ctx, c, alone); err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
		}
		for _, f := range failures {
			if !b.parts.MatchString(f.name) {
				continue
			}
			if err := b.reportFailure(ctx, f); err != nil {
				return fmt.Errorf("%s: %w", f.name, err)
			}
		}
		return nil
	})
}

func dayParts() (names []string) {
	for _, d := range disturbances {
		names = append(names, d.name)
	}
	for _, c := range crowds {
		names = append(names, c.name)
	}
	for _, f := range failures {
		names = append(names, f.name)
	}
	return names
}

// reportDisturbance measures a disturbance and its control, which has the same load without the mishap, and adds both to the report.
func (b *bench) reportDisturbance(ctx context.Context, d disturbance, alone dayResult) (err error) {
	hasLoad, length := d.load.rate > 0, b.scaledDuration(b.duration)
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
	b.plot.add(d.name, r.live.lags)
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
	r.add(name+", p50", "ms", percentile(lags, 50), percentile(against, 50), goals.p50)
	r.add(name+", p99", "ms", percentile(lags, 99), percentile(against, 99), goals.p99)
}

// dayResult is the result of live events and of a disturbance's own events.
type dayResult struct {
	live, load streamResult
	copies     int64 // messages that repeated an event of either kind
}

// measureDay measures live events beside a disturbance, in a new sandbox.
func (b *bench) measureDay(ctx context.Context, d disturbance, length time.Duration) (r dayResult, err error) {
	err = b.withSandbox(ctx, classic, func(sb *sandbox) error {
		if err := sb.prepareSystem(ctx, d.system); err != nil {
			return err
		}
		if d.prepare != nil {
			if err := d.prepare(sb, ctx); err != nil {
				return err
			}
		}
		if err := sb.checkpoint(ctx); err != nil {
			return err
		}
		load, err := sb.consumeLoad(d.load.events(length))
		if err != nil {
			return err
		}
		defer load.stop()
		f, err := sb.begin(ctx, sb.system, liveEvents.events(length))
		if err != nil {
			return err
		}
		mishap := startBackground(ctx, func(ctx context.Context) error {
			if d.run == nil {
				return nil
			}
			return d.run(sb, ctx)
		})
		r, err = f.measureStreams(ctx, d.load, load, length)
		b.log("%s: live: %s", d.name, r.live)
		if d.load.rate > 0 {
			b.log("%s: own: %s", d.name, r.load)
		}
		return errors.Join(err, mishap.stop(), f.end())
	})
	return r, err
}

// prepareSystem makes s the system of the sandbox, and creates its tables. nil means outbox-relay.
func (sb *sandbox) prepareSystem(ctx context.Context, s system) error {
	if s == nil {
		s = outbox{kill: true}
	}
	sb.system = s
	return s.prepare(ctx, sb)
}

// consumeLoad creates a second queue for the events of loadType, and starts its consumer. The queue is deleted when the consumer stops. From
// now on the sandbox's queue receives only live events.
func (sb *sandbox) consumeLoad(capacity int) (*consumer, error) {
	ch, err := sb.broker.Channel()
	if err != nil {
		return nil, err
	}
	queue := sb.name + "_load"
	_, err = ch.QueueDeclare(queue, true, true, false, false, nil)
	err = errors.Join(err, ch.QueueBind(queue, loadType+".#", sb.name, false, nil),
		ch.QueueBind(sb.name, liveType, sb.name, false, nil), ch.QueueUnbind(sb.name, "#", sb.name, nil), ch.Close())
	if err != nil {
		return nil, fmt.Errorf("declaring queue %s: %w", queue, err)
	}
	return sb.consumeQueue(queue, capacity)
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
