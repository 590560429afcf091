package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"
)

// settleDuration is the time after the last event until a relay of many outboxes has closed the connections that it does not need.
const settleDuration = 27 * time.Second

// tenants measures a relay that serves 200 schemas of one database, beside one that serves a single outbox.
func tenants(ctx context.Context, b *bench) error {
	return b.eachRound(ctx, func(ctx context.Context) error {
		var one tenantResult
		err := b.withTenants(ctx, 1, func(t *tenantFlow) (err error) {
			if one.lags, err = t.measureLatency(ctx); err == nil {
				one.commits, err = t.measureCommits(ctx)
			}
			return err
		})
		if err != nil {
			return err
		}
		return b.withTenants(ctx, b.scaled(200), func(t *tenantFlow) error { return t.report(ctx, one) })
	})
}

// tenantResult contains the figures that are compared between one outbox and many.
type tenantResult struct {
	lags    []float64 // in milliseconds
	commits float64   // a second
}

// tenantFlow is a running relay with outboxes in the schemas outbox, outbox_1, outbox_2 and so on.
type tenantFlow struct {
	*flow
	inserts []string     // the INSERT for each outbox
	numbers atomic.Int64 // the next event number
}

// withTenants creates n outboxes, starts a relay, and calls measure.
func (b *bench) withTenants(ctx context.Context, n int, measure func(*tenantFlow) error) error {
	return b.withSandbox(ctx, classic, func(sb *sandbox) (err error) {
		t, relay := &tenantFlow{inserts: []string{insertEvent}}, outbox{}
		if err := relay.prepare(ctx, sb); err != nil {
			return err
		}
		for len(t.inserts) < n {
			relay.flags = []string{"--schema=outbox*"}
			if err := t.addTenant(ctx, sb); err != nil {
				return err
			}
		}
		if err := sb.checkpoint(ctx); err != nil {
			return err
		}
		if t.flow, err = sb.begin(ctx, relay, 5_000_000); err != nil {
			return err
		}
		return errors.Join(measure(t), t.end())
	})
}

func (t *tenantFlow) addTenant(ctx context.Context, sb *sandbox) error {
	schema := fmt.Sprint("outbox_", len(t.inserts))
	t.inserts = append(t.inserts, strings.Replace(insertEvent, "outbox", schema, 1))
	return outbox{}.migrate(ctx, sb, schema)
}

func (t *tenantFlow) anyInsert() string { return t.inserts[rand.N(len(t.inserts))] }

// report measures the relay with events, idle, with a new tenant and under full load.
func (t *tenantFlow) report(ctx context.Context, one tenantResult) error {
	b, name, pid := t.sandbox.bench, fmt.Sprint(len(t.inserts), " schemas"), t.running.(*relayProcess).pid
	lags, err := t.measureLatency(ctx)
	if err != nil {
		return err
	}
	b.report.addLatency(name+", 200 events/s, against one outbox", lags, one.lags, latencyGoals{p50: atMost(1.5)})
	if err := t.reportResources(ctx, name+", 200 events/s"); err != nil {
		return err
	}

	time.Sleep(b.scaledDuration(settleDuration))
	length := b.scaledDuration(30 * time.Second)
	before, err1 := cpuTime(pid, false)
	serversBefore, err2 := b.cpuUsage()
	time.Sleep(length)
	after, err3 := cpuTime(pid, false)
	servers, err4 := b.cpuUsage()
	if err := errors.Join(err1, err2, err3, err4, t.reportResources(ctx, name+", idle")); err != nil {
		return err
	}
	b.report.add(name+", idle, CPU of the relay", "% of a core", 100*float64(after-before)/float64(length), 0, atMost(3))
	b.report.add(name+", idle, CPU of PostgreSQL", "% of a core", 100*float64(servers.since(serversBefore).postgres)/float64(length), 0, noGoal)
	if err := t.reportIdleWAL(ctx, name+", idle"); err != nil {
		return err
	}

	if err := t.addTenant(ctx, t.sandbox); err != nil {
		return err
	}
	migrated := now()
	if _, err := t.sandbox.db.Exec(ctx, t.inserts[len(t.inserts)-1], payload(int(t.numbers.Add(1)-1))); err != nil {
		return err
	}
	if err := t.await(ctx, 1); err != nil {
		return err
	}
	b.report.add(name+", from a new tenant's migration to its first event", "s", (now() - migrated).Seconds(), 0, atMost(10))

	commits, err := t.measureCommits(ctx)
	if err != nil {
		return err
	}
	b.report.add(name+", commits of 16 writers, against one outbox", "/s", commits, one.commits, noGoal)
	return t.reportResources(ctx, name+", 16 writers")
}

// reportIdleWAL adds the WAL that the server writes in a minute. It first waits for the relay's last reports about the events before.
func (t *tenantFlow) reportIdleWAL(ctx context.Context, name string) error {
	b, db := t.sandbox.bench, t.sandbox.db
	time.Sleep(b.scaledDuration(30 * time.Second))
	var start string
	if err := db.QueryRow(ctx, "select pg_current_wal_insert_lsn()::text").Scan(&start); err != nil {
		return err
	}
	length := b.scaledDuration(time.Minute)
	time.Sleep(length)
	var bytes float64
	err := db.QueryRow(ctx, "select pg_current_wal_insert_lsn() - $1::text::pg_lsn", start).Scan(&bytes)
	b.report.add(name+", WAL", "KiB a minute", bytes/1024/length.Minutes(), 0, noGoal)
	return err
}

// reportResources adds the relay's connections to both servers, the memory of its sessions in PostgreSQL, and its own memory.
func (t *tenantFlow) reportResources(ctx context.Context, name string) error {
	report := &t.sandbox.bench.report
	sessions, err := relaySessions(ctx, t.sandbox.db)
	if err != nil {
		return err
	}
	sessionMemory := 0.0
	for _, pid := range sessions {
		memory, _ := readMemory(pid, "RssAnon") // the session may have ended
		sessionMemory += memory
	}
	pid := t.running.(*relayProcess).pid
	memory, err1 := readMemory(pid, "VmRSS")
	peak, err2 := peakMemory(pid)
	clients, err3 := t.sandbox.bench.stack.Rabbitmqctl(ctx, "--quiet", "list_connections", "client_properties")
	report.add(name+", connections to PostgreSQL", "", float64(len(sessions)), 0, atMost(12))
	report.add(name+", their memory in PostgreSQL", "MiB", sessionMemory, 0, noGoal)
	report.add(name+", connections to RabbitMQ", "", float64(strings.Count(clients, `"connection_name","outbox-relay `)), 0, noGoal)
	report.add(name+", memory of the relay", "MiB", memory, 0, noGoal)
	report.add(name+", peak memory of the relay", "MiB", peak, 0, atMost(128))
	return errors.Join(err1, err2, err3)
}

// relaySessions returns the process ids of the relays' sessions in the database of conn.
func relaySessions(ctx context.Context, conn *pgx.Conn) (pids []int, err error) {
	err = conn.QueryRow(ctx, `select array(select pid from pg_stat_activity
		where datname = current_database() and starts_with(application_name, 'outbox-relay '))`).Scan(&pids)
	return pids, err
}

// measureLatency writes 200 events a second to random outboxes. It returns the times from COMMIT to arrival in milliseconds, for the last 15
// seconds. Before that, PostgreSQL plans the statements of each outbox in each session.
func (t *tenantFlow) measureLatency(ctx context.Context) ([]float64, error) {
	b := t.sandbox.bench
	warmUp := workload{rate: 200, length: time.Duration(len(t.inserts)) * 200 * time.Millisecond}
	w := workload{writers: 4, rate: warmUp.rate, length: warmUp.length + b.scaledDuration(15*time.Second)}
	commits, err := t.sandbox.write(ctx, w, func(ctx context.Context, tx pgx.Tx, payload []byte) error {
		_, err := tx.Exec(ctx, t.anyInsert(), payload)
		return err
	})
	if err != nil {
		return nil, err
	}
	t.numbers.Store(int64(len(commits)))
	if err := t.await(ctx, len(commits)); err != nil {
		return nil, err
	}
	lags, first := summarizeStream(commits, t.consumer.at, now(), now()).lags, warmUp.events()
	b.log("%d outboxes: first %s: %s; then: %s", len(t.inserts), warmUp.length, formatPercentiles(lags[:first]), formatPercentiles(lags[first:]))
	return lags[first:], nil
}

// measureCommits returns how many events 16 writers commit to random outboxes in a second, in the second half of 30 seconds.
func (t *tenantFlow) measureCommits(ctx context.Context) (float64, error) {
	half := t.sandbox.bench.scaledDuration(15 * time.Second)
	first, end := t.numbers.Load(), now()+2*half
	var writers errgroup.Group
	for range 16 {
		writers.Go(func() error {
			conn, err := pgx.Connect(ctx, t.sandbox.databaseURL)
			if err != nil {
				return err
			}
			defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
			for err == nil && now() < end {
				_, err = conn.Exec(ctx, t.anyInsert(), payload(int(t.numbers.Add(1)-1)))
			}
			return err
		})
	}
	time.Sleep(half)
	middle := t.numbers.Load()
	if err := writers.Wait(); err != nil {
		return 0, err
	}
	last := t.numbers.Load()
	err := t.await(ctx, int(last-first))
	t.sandbox.bench.log("%d outboxes: the last event arrived %s after the writers had ended", len(t.inserts), (now() - end).Round(time.Millisecond))
	return float64(last-middle) / half.Seconds(), err
}
