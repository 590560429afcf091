package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/internal/stack"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const (
	// failoverLength is how long events are written, also with -quick. The process fails after two seconds.
	failoverLength  = 8 * time.Second
	failoverTimeout = 20 * time.Second // for events to arrive after the writers have ended
)

var failoverEvents = stream{rate: 300, writers: 4, keys: 20}

// failure is a way in which a process fails.
type failure struct {
	name   string
	signal syscall.Signal
}

// failures are parts of the scenario day.
var failures = []failure{{"killed", syscall.SIGKILL}, {"frozen", syscall.SIGSTOP}}

// These queries report whether the process with the id $1 has an event that it took after the time $2.
const (
	ownerInFlight = `select count(*) > 0 from outbox.events join outbox.owner using (term)
		where status = 'PUBLISHING' and claimed_at > $2 and instance like '%/' || $1::int`
	riverInFlight = `select count(*) > 0 from river_job where attempted_at > $2 and state = 'running' and $1::int::text = any (attempted_by)`
)

// replicated is a system that runs in processes of its own.
type replicated struct {
	system system
	run    func(*sandbox) (*relayProcess, error) // starts a process
	// write inserts the events, and returns the time of each insert.
	write func(ctx context.Context, sb *sandbox) ([]time.Duration, error)
	goal  goal
}

// report measures the longest delay if one of two processes fails, for each build of outbox-relay and for River.
func (f failure) report(ctx context.Context, b *bench) error {
	var all []replicated
	for _, build := range b.builds() {
		build.kill = true
		all = append(all, replicated{
			system: build, run: build.run, goal: atMost(3),
			write: func(ctx context.Context, sb *sandbox) ([]time.Duration, error) {
				return sb.writeStream(ctx, failoverEvents, liveType, failoverLength)
			},
		})
	}
	all = append(all, replicated{
		system: riverJobs{}, run: peerProcess{riverJobs{}}.run,
		write: func(ctx context.Context, sb *sandbox) ([]time.Duration, error) {
			return sb.write(ctx, workload{writers: failoverEvents.writers, rate: failoverEvents.rate, length: failoverLength}, riverJobs{}.insert)
		},
	})
	for _, r := range all {
		if err := b.withSandbox(ctx, classic, func(sb *sandbox) error { return r.measure(ctx, sb, f) }); err != nil {
			return fmt.Errorf("%s: %w", r.system.name(), err)
		}
	}
	return nil
}

// measure runs two processes, lets the first fail, and adds the result to the report.
func (r replicated) measure(ctx context.Context, sb *sandbox, f failure) (err error) {
	if err := r.system.prepare(ctx, sb); err != nil {
		return err
	}
	n := failoverEvents.events(failoverLength)
	c, err := sb.consume(sb.name, n+1)
	if err != nil {
		return err
	}
	defer c.stop()
	proxy, err := stack.NewProxy(sb.amqpURL)
	if err != nil {
		return err
	}
	defer proxy.Close()
	proxied := *sb
	proxied.amqpURL = proxy.URL
	victim, err := r.run(&proxied)
	if err != nil {
		return err
	}
	defer func() { _ = victim.stop() }() // it has already ended if it was killed
	// The victim sends an event before the other process starts, so it owns the outbox.
	if err := errors.Join(r.system.fill(ctx, sb, n, 1), c.await(ctx, 1)); err != nil {
		return err
	}
	survivor, err := r.run(sb)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, survivor.stop()) }()
	var inserted []time.Duration
	var writers errgroup.Group
	writers.Go(func() (err error) {
		if err = kit.Sleep(ctx, time.Second); err == nil { // until both are connected
			inserted, err = r.write(ctx, sb)
		}
		return err
	})
	if err := errors.Join(sb.awaitUnsent(ctx, victim, proxy), syscall.Kill(victim.PID(), f.signal), writers.Wait()); err != nil {
		return err
	}
	written := now()
	if err := awaitAtMost(ctx, sb.bench.scaledDuration(failoverTimeout), c.await, 1+countInserted(inserted)); err != nil {
		return err
	}
	c.stop()
	result := summarizeStream(inserted, c.at, written, now())
	name := f.name + ", " + r.system.name()
	sb.bench.log("%s: %s", name, result)
	if name += ", longest delay"; result.missing > 0 {
		name += ", more than"
	}
	sb.bench.report.add(name, "s", slices.Max(result.lags)/1000, 0, r.goal)
	return nil
}

// awaitUnsent lets events flow for a while. Then it stalls the victim's connection to RabbitMQ, and waits until the victim has taken a newer
// event. So the victim has an event in flight that only the other process can deliver.
func (sb *sandbox) awaitUnsent(ctx context.Context, victim *relayProcess, proxy *stack.Proxy) error {
	ctx, cancel := context.WithTimeout(ctx, failoverLength)
	defer cancel()
	var inFlight string
	err := sb.db.QueryRow(ctx, "select case when to_regclass('river_job') is not null then $1 else $2 end", riverInFlight, ownerInFlight).Scan(&inFlight)
	err = errors.Join(err, kit.Sleep(ctx, 3*time.Second))
	proxy.Stall()
	for stalledAt, found := time.Now(), false; err == nil && !found; {
		err = errors.Join(kit.Sleep(ctx, 10*time.Millisecond), sb.db.QueryRow(ctx, inFlight, victim.PID(), stalledAt).Scan(&found))
	}
	if err != nil {
		return fmt.Errorf("waiting for an event in flight: %w", err)
	}
	return nil
}
