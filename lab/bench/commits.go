package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

const (
	standbyRoundTrip = 3 * time.Millisecond
	commitsWarmUp    = 10 * time.Second
	commitRate       = 400 // transactions a second
)

// layout describes where an application has its outboxes.
type layout struct {
	part, name         string
	databases, schemas int
	p50, p99, commits  goal
}

var layouts = []layout{
	{"one", "one outbox", 1, 1, atMost(1.3), atMost(3), atLeast(0.8)},
	{"schemas", "100 outboxes", 1, 100, atMost(1.6), atMost(3), atLeast(0.8)},
	{"databases", "20 databases", shardCount, 1, noGoal, noGoal, noGoal},
}

var commitsParts = []string{"one", "schemas", "databases", "immediate"}

// commits measures what the outbox costs the transactions of an application whose commits wait for a synchronous standby.
func commits(ctx context.Context, b *bench) (err error) {
	stopStandby, err := b.stack.StartSynchronousStandby(ctx, standbyRoundTrip)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stopStandby()) }()
	return b.eachRound(ctx, func(ctx context.Context) error {
		for _, l := range layouts {
			if b.parts.MatchString(l.part) {
				if err := b.withSandbox(ctx, classic, func(sb *sandbox) error { return sb.reportCommits(ctx, l) }); err != nil {
					return fmt.Errorf("%s: %w", l.name, err)
				}
			}
		}
		if !b.parts.MatchString("immediate") {
			return nil
		}
		return b.withSandbox(ctx, classic, func(sb *sandbox) error { return sb.reportBesideAnEarlyNotifier(ctx) })
	})
}

// installation is a layout whose tables exist. Each schema has an outbox and a plain table.
type installation struct {
	sandbox      *sandbox
	relay        outbox
	databaseURLs []string
	schemas      []string
	missed       int // sum of outbox_missed_notifications_total of the relays that have run
}

func (sb *sandbox) install(ctx context.Context, l layout) (in *installation, err error) {
	in = &installation{sandbox: sb, databaseURLs: []string{sb.databaseURL}, schemas: []string{"outbox"}}
	if l.databases > 1 {
		in.databaseURLs, in.relay, err = sb.createShards(ctx, []*stack.Stack{sb.bench.stack})
	} else {
		err = in.relay.prepare(ctx, sb)
	}
	for i := 1; i < sb.bench.scaled(l.schemas) && err == nil; i++ {
		in.schemas, in.relay.flags = append(in.schemas, fmt.Sprint("outbox_", i)), []string{"--schema=outbox*"}
		err = in.relay.migrate(ctx, sb, in.schemas[i])
	}
	if err == nil {
		err = in.inEachSchema(ctx, strings.Replace(plainTable, "plain", "outbox.plain", 1), nil)
	}
	return in, errors.Join(err, sb.checkpoint(ctx))
}

// inEachSchema runs a statement about the schema outbox for each schema. If sum is not nil, it adds the results to it.
func (in *installation) inEachSchema(ctx context.Context, statement string, sum *float64) error {
	for _, url := range in.databaseURLs {
		err := withConn(ctx, url, func(conn *pgx.Conn) (err error) {
			for _, text := range in.forEachSchema(statement) {
				var n float64
				if sum == nil {
					_, err = conn.Exec(ctx, text)
				} else if err = conn.QueryRow(ctx, text).Scan(&n); err == nil {
					*sum += n
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (in *installation) forEachSchema(statement string) (list []string) {
	for _, schema := range in.schemas {
		list = append(list, strings.ReplaceAll(statement, "outbox.", schema+"."))
	}
	return list
}

// application returns an application with about conns connections in all.
func (in *installation) application(insert string, conns int) application {
	return application{in.databaseURLs, in.forEachSchema(insert), max(conns/len(in.databaseURLs), 1), new(atomic.Int64)}
}

// runBesideRelay runs the application while a relay with these additional flags publishes its events, and waits until all have arrived. It
// returns the transactions, and for each the milliseconds from its arrival to that of its event.
func (in *installation) runBesideRelay(ctx context.Context, conns, rate int, length time.Duration, flags ...string) ([]transaction, []float64, error) {
	b, relay, app := in.sandbox.bench, in.relay, in.application(insertEvent, conns)
	port, err := stack.FreePort()
	if err != nil {
		return nil, nil, err
	}
	address := fmt.Sprint("127.0.0.1:", port)
	relay.flags = slices.Concat(relay.flags, flags, []string{"--http-addr=" + address})
	f, err := in.sandbox.begin(ctx, relay, 2_000_000)
	if err != nil {
		return nil, nil, err
	}
	done, err := app.run(ctx, rate, b.scaledDuration(commitsWarmUp), b.scaledDuration(length))
	if err == nil {
		err = f.await(ctx, int(app.numbers.Load()))
	}
	if err == nil {
		err = in.addMissedNotifications(address)
	}
	if err = errors.Join(err, f.end()); err != nil {
		return nil, nil, err
	}
	var lags []float64
	for _, t := range done {
		lags = append(lags, float64(f.consumer.at[t.number]-t.arrived)/float64(time.Millisecond))
	}
	return done, lags, nil
}

// addMissedNotifications adds the events to in.missed that a relay has found only with its scan.
func (in *installation) addMissedNotifications(address string) error {
	time.Sleep(2 * time.Second) // the relay counts them after a second
	response, err := http.Get("http://" + address + "/metrics")
	if err != nil {
		return err
	}
	metrics, err := io.ReadAll(response.Body)
	series := regexp.MustCompile(`(?m)^outbox_missed_notifications_total\S* (\d+)$`).FindAllSubmatch(metrics, -1)
	for _, match := range series {
		n, _ := strconv.Atoi(string(match[1]))
		in.missed += n
	}
	if len(series) == 0 {
		err = errors.Join(err, errors.New("the relay's metrics lack the missed notifications"))
	}
	return errors.Join(err, response.Body.Close())
}

// reportCommits measures transactions at commitRate and at full speed.
func (sb *sandbox) reportCommits(ctx context.Context, l layout) error {
	const rateConns, atRate, fullSpeed = 40, 70 * time.Second, 15 * time.Second
	b := sb.bench
	in, err := sb.install(ctx, l)
	if err != nil {
		return err
	}
	plain, err := in.application(strings.Replace(insertPlain, "plain", "outbox.plain", 1), rateConns).
		run(ctx, commitRate, b.scaledDuration(commitsWarmUp), b.scaledDuration(atRate))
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
	var byScan float64
	err = errors.Join(in.inEachSchema(ctx, "select count(*)::float8 from outbox.events where wake = 'scan'", &byScan),
		in.inEachSchema(ctx, "alter table outbox.events disable trigger events_notify", nil))
	if err != nil {
		return err
	}
	b.report.add(l.name+", events that only a scan found", "", float64(in.missed), 0, atMost(0))
	b.report.add(l.name+", events that a scan claimed, also just before their wake-up", "", byScan, 0, noGoal)

	polling, _, err := in.runBesideRelay(ctx, 16, 0, fullSpeed, "--wake=none", "--scan-interval=10ms")
	seconds := b.scaledDuration(fullSpeed).Seconds()
	b.report.add(l.name+", writers at full speed, against no trigger and polling", "commits/s",
		float64(len(notifying))/seconds, float64(len(polling))/seconds, l.commits)
	return err
}

// reportBesideAnEarlyNotifier measures how late events are while other transactions have run the trigger, but do not commit. Every ten
// seconds another one becomes the notifier, until three of the lock's four keys are taken.
func (sb *sandbox) reportBesideAnEarlyNotifier(ctx context.Context) error {
	in, err := sb.install(ctx, layouts[0])
	if err != nil {
		return err
	}
	open := startBackground(ctx, func(ctx context.Context) error {
		for range 3 {
			if err := sleep(ctx, sb.bench.scaledDuration(10*time.Second)); err != nil {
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
	_, lags, err := in.runBesideRelay(ctx, 16, 20, 70*time.Second)
	sb.bench.report.add("beside open transactions after SET CONSTRAINTS ALL IMMEDIATE, 20 events/s, longest delay", "ms", percentile(lags, 100), 0, atMost(1200))
	return errors.Join(err, open.stop())
}
