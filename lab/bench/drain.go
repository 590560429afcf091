package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// drain measures the rate at which the relay publishes a backlog, from the first to the last message that arrives at the consumer. The
// floor is a client that only publishes, with pipelined confirms, to a queue of the same type.
func drain(ctx context.Context, b *bench) error {
	n := b.scaled(50_000)
	for _, step := range []struct {
		queue string
		goal  goal
	}{{classic, atLeast(0.95)}, {quorum, atLeast(0.9)}} {
		before, err := b.measureDrainFloor(ctx, step.queue, n)
		if err != nil {
			return fmt.Errorf("the floor: %w", err)
		}
		d, err := b.measureDrain(ctx, outbox{}, step.queue, n)
		if err != nil {
			return err
		}
		after, err := b.measureDrainFloor(ctx, step.queue, n)
		if err != nil {
			return fmt.Errorf("the floor: %w", err)
		}
		name := "drain, " + step.queue + " queue"
		floor := (before + after) / 2
		b.report.add(name, "/s", d.rate, floor, step.goal)
		b.report.add(name+", start of the process included", "/s", d.total, floor, noGoal)
		b.report.add(name+", CPU of the relay", "µs an event", perEvent(d.cpu, n), 0, noGoal)
		b.report.add(name+", CPU of PostgreSQL", "µs an event", perEvent(d.servers.postgres, n), 0, noGoal)
		b.report.add(name+", CPU of RabbitMQ", "µs an event", perEvent(d.servers.rabbitmq, n), 0, noGoal)
		b.report.add(name+", peak memory of the relay", "MiB", d.memory, 0, atMost(64))
	}
	return nil
}

func (b *bench) measureDrainFloor(ctx context.Context, queue string, n int) (perSecond float64, err error) {
	err = b.withSandbox(ctx, queue, func(sb *sandbox) error {
		perSecond, err = sb.measurePipelinedPublish(ctx, n)
		b.log("floor of drain, %s queue: %.0f/s", queue, perSecond)
		return err
	})
	return perSecond, err
}

// drainResult is the result of publishing a backlog.
type drainResult struct {
	rate       float64 // events per second, between the first and the last arrival
	total      float64 // events per second, between the start of the process and the last arrival
	duplicates int64
	servers    cpuTimes
	cpu        time.Duration // CPU time of the relay, if it is a process of its own
	memory     float64       // peak memory of the relay in MiB, if it is a process of its own
}

// measureDrain measures in a new sandbox how a system publishes a backlog of n events.
func (b *bench) measureDrain(ctx context.Context, c system, queue string, n int) (d drainResult, err error) {
	err = b.withSandbox(ctx, queue, func(sb *sandbox) error {
		if err := errors.Join(c.prepare(ctx, sb), c.fill(ctx, sb, 0, n)); err != nil {
			return err
		}
		d, err = sb.drain(ctx, c, n)
		b.log("drain of %d, %s queue, %s: %.0f/s, %d duplicates", n, queue, c.name(), d.rate, d.duplicates)
		return err
	})
	return d, err
}

// drain starts the system and a consumer when there is a backlog of n events, and stops the system when they have arrived.
func (sb *sandbox) drain(ctx context.Context, c system, n int) (d drainResult, err error) {
	if err := sb.checkpoint(ctx); err != nil {
		return d, err
	}
	consumer, err := sb.consume(sb.name, n)
	if err != nil {
		return d, err
	}
	defer consumer.stop()
	before := sb.bench.cpuUsage()
	start := now()
	r, err := c.start(ctx, sb)
	if err != nil {
		return d, err
	}
	err = consumer.await(ctx, n)
	d.servers = sb.bench.cpuUsage().since(before)
	if relay, ok := r.(*relayProcess); ok {
		d.cpu, d.memory = cpuTime(relay.PID()), readMemory(relay.PID()).peak
	}
	if err = errors.Join(err, r.stop()); err != nil {
		return d, err
	}
	consumer.stop()
	arrivals := consumer.arrivals()
	d.rate = rate(arrivals)
	d.total = float64(n) / (arrivals[n-1] - start).Seconds()
	d.duplicates = consumer.duplicates.Load()
	return d, nil
}

// arrivals returns the times at which events arrived, in ascending order.
func (c *consumer) arrivals() []time.Duration {
	sorted := slices.Sorted(slices.Values(c.at))
	none, _ := slices.BinarySearch(sorted, 1)
	return sorted[none:]
}

// rate returns the number of arrivals per second. a must be in ascending order.
func rate(a []time.Duration) float64 {
	return float64(len(a)-1) / (a[len(a)-1] - a[0]).Seconds()
}
