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
		err := b.eachRound(ctx, func(ctx context.Context) error {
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
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) measureDrainFloor(ctx context.Context, queue string, n int) (perSecond float64, err error) {
	err = b.withSandbox(ctx, queue, func(sb *sandbox) error {
		before, err := b.cpuUsage()
		if err != nil {
			return err
		}
		if perSecond, err = sb.measurePipelinedPublish(ctx, n); err != nil {
			return err
		}
		after, err := b.cpuUsage()
		u := after.since(before)
		b.log("floor of drain, %s queue: %.0f/s; CPU an event: RabbitMQ %.1f, publisher and consumer %.1f µs", queue, perSecond,
			perEvent(u.rabbitmq, n), perEvent(u.bench, n))
		return err
	})
	return perSecond, err
}

// drainResult is the result of publishing a backlog.
type drainResult struct {
	rate       float64       // events per second, between the first and the last arrival
	total      float64       // events per second, between the start of the process and the last arrival
	first      time.Duration // time from the start of the process to the first arrival
	duplicates int64
	servers    cpuTimes
	cpu        time.Duration // CPU time of the relay, if it is a process of its own
	memory     float64       // peak memory of the relay in MiB, if it is a process of its own
	table      string        // statistics of outbox-relay's table, for the log
}

func (d drainResult) String() string {
	return fmt.Sprintf("%.0f/s; %.0f/s from its start, first after %d ms, %d duplicates%s", d.rate, d.total,
		d.first.Milliseconds(), d.duplicates, d.table)
}

// measureDrain measures in a new sandbox how a system publishes a backlog of n events.
func (b *bench) measureDrain(ctx context.Context, c system, queue string, n int) (d drainResult, err error) {
	err = b.withSandbox(ctx, queue, func(sb *sandbox) error {
		d, err = sb.fillAndDrain(ctx, c, n)
		b.log("drain of %d, %s queue, %s: %s; CPU an event: relay %.1f, PostgreSQL %.1f, RabbitMQ %.1f, this program %.1f µs",
			n, queue, c.name(), d, perEvent(d.cpu, n), perEvent(d.servers.postgres, n), perEvent(d.servers.rabbitmq, n), perEvent(d.servers.bench, n))
		return err
	})
	return d, err
}

// fillAndDrain creates a backlog of n events, and measures how it is published.
func (sb *sandbox) fillAndDrain(ctx context.Context, c system, n int) (drainResult, error) {
	if err := c.prepare(ctx, sb); err != nil {
		return drainResult{}, err
	}
	if err := c.fill(ctx, sb, 0, n); err != nil {
		return drainResult{}, err
	}
	return sb.drain(ctx, c, n)
}

// drain starts the system and a consumer when there is a backlog of n events, and stops the system when they have arrived.
func (sb *sandbox) drain(ctx context.Context, c system, n int) (d drainResult, err error) {
	if err := sb.checkpoint(ctx); err != nil {
		return d, err
	}
	consumer, err := sb.consume(n)
	if err != nil {
		return d, err
	}
	defer consumer.stop()
	before, err := sb.bench.cpuUsage()
	if err != nil {
		return d, err
	}
	start := now()
	r, err := c.start(ctx, sb)
	if err != nil {
		return d, err
	}
	err = consumer.await(ctx, n)
	if err == nil {
		err = d.count(sb.bench, before, r)
	}
	if err = errors.Join(err, r.stop()); err != nil {
		return d, err
	}
	consumer.stop()
	arrivals := consumer.arrivals()
	d.rate = rate(arrivals)
	d.total = float64(n) / (arrivals[n-1] - start).Seconds()
	d.first = arrivals[0] - start
	d.duplicates = consumer.duplicates.Load()
	d.table, err = sb.describeTable(ctx)
	return d, err
}

// count saves the CPU time since before, and the peak memory of the relay.
func (d *drainResult) count(b *bench, before cpuTimes, r running) error {
	after, err := b.cpuUsage()
	if err != nil {
		return err
	}
	d.servers = after.since(before)
	relay, ok := r.(*relayProcess)
	if !ok {
		return nil
	}
	if d.cpu, err = cpuTime(relay.pid, false); err != nil {
		return err
	}
	d.memory, err = peakMemory(relay.pid)
	return err
}

// describeTable returns the number of HOT updates and the size of the table. The relay must have been stopped, because sessions report
// these statistics when they end.
func (sb *sandbox) describeTable(ctx context.Context) (stats string, err error) {
	err = sb.db.QueryRow(ctx, `select coalesce(max(format('; %s of %s updates HOT, table %s, indexes %s', n_tup_hot_upd, n_tup_upd,
			pg_size_pretty(pg_table_size(relid)), pg_size_pretty(pg_indexes_size(relid)))), '')
		from pg_stat_user_tables where schemaname = 'outbox' and relname = 'events'`).Scan(&stats)
	return stats, err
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
