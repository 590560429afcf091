package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

const (
	killedPart = "killed"
	// killedLength is how long events are written, also with -quick. The process is killed after two seconds.
	killedLength  = 8 * time.Second
	killedTimeout = 20 * time.Second // for events to arrive after the writers have ended
)

var killedEvents = stream{rate: 300, writers: 4, keys: 20}

// killable is a system that runs in processes of its own.
type killable struct {
	system  system
	process outbox
	// write inserts the events, and returns the time of each insert.
	write func(ctx context.Context, sb *sandbox) ([]time.Duration, error)
	// inFlight is a query for whether the process with the id $1 has an event that it took after the time $2.
	inFlight string
	goal     goal
}

// reportKilled measures the longest delay if one of two processes is killed, for outbox-relay and for River.
func (b *bench) reportKilled(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	for _, k := range []killable{{
		system: outbox{}, process: outbox{kill: true}, goal: atMost(3),
		write: func(ctx context.Context, sb *sandbox) ([]time.Duration, error) {
			return sb.writeStream(ctx, killedEvents, liveType, killedLength)
		},
		inFlight: `select count(*) > 0 from outbox.events where claimed_at > $2 and claimed_by in (
			select objid::int from pg_locks join pg_stat_activity using (pid)
			where locktype = 'advisory' and objsubid = 2 and application_name like '%/' || $1::int)`,
	}, {
		system: riverJobs{}, process: outbox{program: self, kill: true},
		write: func(ctx context.Context, sb *sandbox) ([]time.Duration, error) {
			return sb.write(ctx, workload{writers: killedEvents.writers, rate: killedEvents.rate, length: killedLength}, riverJobs{}.insert)
		},
		inFlight: `select count(*) > 0 from river_job where attempted_at > $2 and state = 'running' and $1::int::text = any (attempted_by)`,
	}} {
		if err := b.withSandbox(ctx, classic, func(sb *sandbox) error { return k.measure(ctx, sb) }); err != nil {
			return fmt.Errorf("%s, %s: %w", killedPart, k.system.name(), err)
		}
	}
	return nil
}

// measure runs two processes, kills one, and adds the result to the report.
func (k killable) measure(ctx context.Context, sb *sandbox) (err error) {
	if err := k.system.prepare(ctx, sb); err != nil {
		return err
	}
	c, err := sb.consume(killedEvents.events(killedLength))
	if err != nil {
		return err
	}
	defer c.stop()
	survivor, err := k.process.run(ctx, sb)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, survivor.stop()) }()
	proxy, err := stack.NewProxy(sb.amqpURL)
	if err != nil {
		return err
	}
	defer proxy.Close()
	proxied := *sb
	proxied.amqpURL = proxy.URL
	victim, err := k.process.run(ctx, &proxied)
	if err != nil {
		return err
	}
	var inserted []time.Duration
	var writers errgroup.Group
	writers.Go(func() (err error) {
		if err = sleep(ctx, time.Second); err == nil { // until both are connected
			inserted, err = k.write(ctx, sb)
		}
		return err
	})
	if err := errors.Join(k.awaitUnsent(ctx, sb, victim, proxy), victim.stop(), writers.Wait()); err != nil {
		return err
	}
	written := now()
	catchingUp, cancel := context.WithTimeout(ctx, sb.bench.scaledDuration(killedTimeout))
	defer cancel()
	if err := c.await(catchingUp, countInserted(inserted)); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	c.stop()
	r := summarizeStream(inserted, c.at, written, now())
	name := killedPart + ", " + k.system.name()
	sb.bench.log("%s: %s", name, r)
	if name += ", longest delay"; r.missing > 0 {
		name += ", more than"
	}
	sb.bench.report.add(name, "s", slices.Max(r.lags)/1000, 0, k.goal)
	return nil
}

// awaitUnsent lets events flow for a while. Then it stalls the victim's connection to RabbitMQ, and waits until the victim has taken a newer
// event. So the victim has an event in flight that only the other process can deliver.
func (k killable) awaitUnsent(ctx context.Context, sb *sandbox, victim *relayProcess, proxy *stack.Proxy) error {
	ctx, cancel := context.WithTimeout(ctx, killedLength)
	defer cancel()
	err := sleep(ctx, 3*time.Second)
	proxy.Stall()
	for stalledAt, found := time.Now(), false; err == nil && !found; {
		err = errors.Join(sleep(ctx, 10*time.Millisecond), sb.db.QueryRow(ctx, k.inFlight, victim.pid, stalledAt).Scan(&found))
	}
	if err != nil {
		return fmt.Errorf("waiting for an event in flight: %w", err)
	}
	return nil
}

// runRiver is `bench run`: a River client in a process of its own, which runs until it is killed. args are those of `outbox-relay run`.
func runRiver(args []string) (err error) {
	flags := map[string]string{}
	for _, arg := range args {
		name, value, _ := strings.Cut(arg, "=")
		flags[name] = value
	}
	sb := &sandbox{name: flags["--exchange"], databaseURL: flags["--database-url"]}
	if sb.broker, err = amqp.Dial(flags["--amqp-url"]); err != nil {
		return err
	}
	if _, err := (riverJobs{}).start(context.Background(), sb); err != nil {
		return err
	}
	select {}
}
