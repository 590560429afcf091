package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/lab/child"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const (
	standbyRoundTrip = 3 * time.Millisecond
	maxCommits       = 2_000_000 // of one measurement
	commitRate       = 400       // transactions a second
)

// layout describes where an application has its outboxes.
type layout struct {
	part, name         string
	databases, schemas int
	p50, p99, commits  goal
	build              outbox
}

var layouts = []layout{
	{part: "one", name: "one outbox", databases: 1, schemas: 1, p50: atMost(1.3), p99: atMost(3), commits: atLeast(0.8)},
	{part: "schemas", name: "100 outboxes", databases: 1, schemas: 100, p50: atMost(1.6), p99: atMost(3), commits: atLeast(0.8)},
	{part: "databases", name: "20 databases", databases: 20, schemas: 1},
}

var commitsParts = []string{"one", "schemas", "databases", "immediate", "alternatives"}

// commits measures what the outbox costs the transactions of an application whose commits wait for a synchronous standby.
func commits(ctx context.Context, b *bench) (err error) {
	stopStandby, err := b.stack.StartSynchronousStandby(ctx, standbyRoundTrip)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stopStandby()) }()
	for _, l := range layouts {
		if b.parts.MatchString(l.part) {
			if err := b.withInstallation(ctx, l, func(in *installation) error { return in.reportCommits(ctx, l) }); err != nil {
				return fmt.Errorf("%s: %w", l.name, err)
			}
		}
	}
	if b.parts.MatchString("immediate") {
		err = b.withInstallation(ctx, layouts[0], func(in *installation) error { return in.reportBesideAnEarlyNotifier(ctx) })
	}
	if err == nil && b.parts.MatchString("alternatives") {
		err = b.reportAlternatives(ctx)
	}
	return err
}

// installation is a layout whose outboxes exist, in the schemas outbox, outbox_1, outbox_2 and so on.
type installation struct {
	sandbox      *sandbox
	relay        outbox
	databaseURLs []string
	schemas      []string
	missed       int // sum of outbox_missed_notifications_total of the relays that have run
}

// withInstallation creates the outboxes of a layout in a new sandbox, and calls measure.
func (b *bench) withInstallation(ctx context.Context, l layout, measure func(*installation) error) error {
	return b.withSandbox(ctx, classic, func(sb *sandbox) error {
		in := &installation{sandbox: sb, relay: l.build, databaseURLs: []string{sb.databaseURL}, schemas: []string{"outbox"}}
		err := in.relay.prepare(ctx, sb)
		if err == nil && l.databases > 1 {
			err = in.addDatabases(ctx, l.databases-1)
		}
		for err == nil && len(in.schemas) < b.scaled(l.schemas) {
			err = in.addSchema(ctx)
		}
		if err := errors.Join(err, sb.checkpoint(ctx)); err != nil {
			return err
		}
		return measure(in)
	})
}

func (in *installation) addSchema(ctx context.Context) error {
	schema := fmt.Sprint("outbox_", len(in.schemas))
	in.schemas, in.relay.flags = append(in.schemas, schema), []string{"--schema=outbox*"}
	return in.relay.migrate(ctx, in.sandbox, schema)
}

// addDatabases creates n more databases with an outbox each, and lets the relay serve all.
func (in *installation) addDatabases(ctx context.Context, n int) (err error) {
	b, other := in.sandbox.bench, *in.sandbox
	for range n {
		if other.databaseURL, err = b.createDatabase(ctx, b.nextName()); err != nil {
			return err
		}
		if err := in.relay.prepare(ctx, &other); err != nil {
			return err
		}
		in.databaseURLs = append(in.databaseURLs, other.databaseURL)
	}
	config, path := []byte("outboxes:\n"), filepath.Join(b.dir, "shards.yaml")
	for i, url := range in.databaseURLs {
		config = fmt.Appendf(config, "  - {name: shard-%d, database-url: %q}\n", i, url)
	}
	in.relay = outbox{flags: []string{"--config=" + path}, kill: true}
	return os.WriteFile(path, config, 0o600)
}

// exec runs a statement about the schema outbox for each outbox.
func (in *installation) exec(ctx context.Context, statement string) (err error) {
	for _, url := range in.databaseURLs {
		err = errors.Join(err, kit.Exec(ctx, url, in.forEachSchema(statement)...))
	}
	return err
}

func (in *installation) forEachSchema(statement string) (list []string) {
	for _, schema := range in.schemas {
		list = append(list, strings.ReplaceAll(statement, "outbox.", schema+"."))
	}
	return list
}

// application returns an application with about conns connections in all.
func (in *installation) application(insert string, conns int) application {
	return application{
		databaseURLs: in.databaseURLs, inserts: in.forEachSchema(insert), conns: max(conns/len(in.databaseURLs), 1), numbers: new(atomic.Int64),
	}
}

// runBesideRelay runs the application while a relay with these additional flags publishes its events, and waits until all have arrived.
// Its results are those of runApplication.
func (in *installation) runBesideRelay(ctx context.Context, conns, rate int, length time.Duration, flags ...string) (
	done []transaction, lags []float64, err error,
) {
	b, relay, app := in.sandbox.bench, in.relay, in.application(insertEvent, conns)
	port, err := stack.FreePort()
	if err != nil {
		return nil, nil, err
	}
	address := fmt.Sprint("127.0.0.1:", port)
	relay.flags = slices.Concat(relay.flags, flags, []string{"--http-addr=" + address})
	err = in.sandbox.runFlow(ctx, relay, maxCommits, func(f *flow) error {
		if done, lags, err = f.runApplication(ctx, app, rate, b.length()/3, length); err != nil {
			return err
		}
		time.Sleep(2 * time.Second) // the relay counts missed notifications after a second
		const missed = "outbox_missed_notifications_total"
		metrics, err := (&child.Relay{URL: "http://" + address}).Metrics()
		if err == nil && !strings.Contains(fmt.Sprint(metrics), missed) {
			err = errors.New("the relay's metrics lack " + missed)
		}
		in.missed += metrics.Sum(missed)
		return err
	})
	return done, lags, err
}

// runApplication runs the application, and waits until all its events have arrived. It returns the transactions, and for each the milliseconds
// from its arrival to that of its event.
func (f *flow) runApplication(ctx context.Context, app application, rate int, warmUp, length time.Duration) ([]transaction, []float64, error) {
	first := app.numbers.Load()
	done, err := app.run(ctx, rate, warmUp, length)
	if err == nil {
		err = f.await(ctx, int(app.numbers.Load()-first))
	}
	var lags []float64
	for _, t := range done {
		lags = append(lags, kit.Milliseconds(f.consumer.at[t.number]-t.arrived))
	}
	return done, lags, err
}

// reportCommits measures transactions at commitRate and at full speed.
func (in *installation) reportCommits(ctx context.Context, l layout) error {
	const rateConns = 40
	b := in.sandbox.bench
	atRate := 2 * b.length()
	fullSpeed := b.length() / 2
	if err := errors.Join(in.exec(ctx, plainTable), in.sandbox.checkpoint(ctx)); err != nil {
		return err
	}
	plain, err := in.application(insertPlain, rateConns).run(ctx, commitRate, b.length()/3, atRate)
	if err != nil {
		return err
	}
	done, lags, err := in.runBesideRelay(ctx, rateConns, commitRate, atRate)
	if err != nil {
		return err
	}
	name := fmt.Sprintf("%s, %d transactions/s", l.name, commitRate)
	b.report.addLatency(name+", against a plain table", durations(done), durations(plain), latencyGoals{p50: l.p50, p99: l.p99})
	b.report.addLatency(name+", from BEGIN to the consumer", lags, nil, latencyGoals{})

	notifying, _, err := in.runBesideRelay(ctx, 16, 0, fullSpeed)
	if err != nil {
		return err
	}
	if err := in.exec(ctx, "alter table outbox.events disable trigger events_notify"); err != nil {
		return err
	}
	b.report.add(l.name+", events that only a scan found", "", float64(in.missed), 0, atMost(0))

	polling, _, err := in.runBesideRelay(ctx, 16, 0, fullSpeed, "--wake=none", "--scan-interval=10ms")
	seconds := fullSpeed.Seconds()
	b.report.add(l.name+", writers at full speed, against no trigger and polling", "commits/s",
		float64(len(notifying))/seconds, float64(len(polling))/seconds, l.commits)
	return err
}

// reportBesideAnEarlyNotifier measures how late events are while other transactions have run the trigger, but do not commit. Every ten
// seconds another one becomes the notifier, until three of the lock's four keys are taken.
func (in *installation) reportBesideAnEarlyNotifier(ctx context.Context) error {
	sb := in.sandbox
	open := startBackground(ctx, func(ctx context.Context) error {
		for range 3 {
			if err := kit.Sleep(ctx, sb.bench.scaledDuration(10*time.Second)); err != nil {
				return err
			}
			conn, err := pgx.Connect(ctx, sb.databaseURL)
			if err != nil {
				return err
			}
			defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
			for isNotifier := false; !isNotifier; {
				_, err := conn.Exec(ctx, "rollback; begin; select outbox.enqueue('order', '1', 'never.committed', '{}'); set constraints all immediate")
				if err == nil {
					err = conn.QueryRow(ctx, `select exists (select from pg_locks
						where pid = pg_backend_pid() and locktype = 'advisory' and mode = 'ExclusiveLock')`).Scan(&isNotifier)
				}
				if err != nil {
					return err
				}
			}
		}
		<-ctx.Done()
		return nil
	})
	_, lags, err := in.runBesideRelay(ctx, 16, 20, sb.bench.scaledDuration(70*time.Second))
	sb.bench.report.add("beside open transactions after SET CONSTRAINTS ALL IMMEDIATE, 20 events/s, longest delay", "ms",
		kit.Percentile(lags, 100), 0, atMost(1200))
	return errors.Join(err, open.stop())
}

// reportAlternatives measures the same transactions with a plain table, and with each system while it publishes their events. The rate is so
// low that all systems can keep up with it.
func (b *bench) reportAlternatives(ctx context.Context) error {
	const conns, rate = 16, 100
	length := b.length() / 2
	warmUp := length / 5
	var plain, plainFull []transaction
	err := b.withInstallation(ctx, layouts[0], func(in *installation) (err error) {
		if err = in.exec(ctx, plainTable); err == nil {
			plain, err = in.application(insertPlain, conns).run(ctx, rate, warmUp, length)
		}
		if err == nil {
			plainFull, err = in.application(insertPlain, conns).run(ctx, 0, warmUp, length)
		}
		return err
	})
	for _, s := range []system{outbox{}, notifyLoop{}, riverJobs{}, riverWithCooldown{client: newRiverInserter()}} {
		if err != nil {
			break
		}
		err = b.withFlow(ctx, s, maxCommits, func(f *flow) error {
			app := application{databaseURLs: []string{f.sandbox.databaseURL}, system: s, conns: conns, numbers: new(atomic.Int64)}
			done, lags, err := f.runApplication(ctx, app, rate, warmUp, length)
			if err != nil {
				return err
			}
			name := fmt.Sprintf("%s, %d transactions/s", s.name(), rate)
			b.report.addLatency(name+", against a plain table", durations(done), durations(plain), latencyGoals{})
			b.report.addLatency(name+", from BEGIN to the consumer", lags, nil, latencyGoals{})
			full, _, err := f.runApplication(ctx, app, 0, warmUp, length)
			b.report.add(s.name()+", 16 writers at full speed, against a plain table", "commits/s",
				float64(len(full))/length.Seconds(), float64(len(plainFull))/length.Seconds(), noGoal)
			return err
		})
	}
	return err
}
