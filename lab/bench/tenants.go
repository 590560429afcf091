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

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// settleDuration is the time after the last event until a relay of many outboxes has closed the connections that it does not need.
const settleDuration = 27 * time.Second

const manyTenants = 200

// tenantsParts are the parts of the scenario tenants. The part settled goes on where start ends.
var tenantsParts = []string{"start", "settled"}

// tenants measures a relay that serves 200 schemas of one database. Its start is compared with that of the build of -against, and the time
// after that with a relay that serves a single outbox.
func tenants(ctx context.Context, b *bench) error {
	var otherStart []figure
	if b.against != "" && b.parts.MatchString("start") {
		err := b.withTenants(ctx, b.builds()[1], manyTenants, func(t *tenantFlow) (err error) {
			otherStart, err = t.measureStart(ctx)
			return err
		})
		if err != nil {
			return err
		}
	}
	settled := b.parts.MatchString("settled")
	var oneLags []float64
	var oneCommits float64
	if settled {
		err := b.withTenants(ctx, outbox{}, 1, func(t *tenantFlow) (err error) {
			if _, err = t.measureStart(ctx); err != nil {
				return err
			}
			if oneLags, err = t.measureLatency(ctx, b.length()/2); err != nil {
				return err
			}
			oneCommits, err = t.measureCommits(ctx)
			return err
		})
		if err != nil {
			return err
		}
	}
	return b.withTenants(ctx, outbox{}, manyTenants, func(t *tenantFlow) error {
		start, err := t.measureStart(ctx)
		if err != nil {
			return err
		}
		b.report.addFigures(start, otherStart)
		if !settled {
			return nil
		}
		return t.report(ctx, oneLags, oneCommits)
	})
}

// tenantFlow is a running relay with outboxes in schemas of one database.
type tenantFlow struct {
	*flow
	installation *installation
	inserts      []string     // the INSERT for each outbox
	numbers      atomic.Int64 // the next event number
}

// withTenants creates n outboxes, starts a relay, and calls measure.
func (b *bench) withTenants(ctx context.Context, build outbox, n int, measure func(*tenantFlow) error) error {
	return b.withInstallation(ctx, layout{schemas: n, build: build}, func(in *installation) error {
		return in.sandbox.runFlow(ctx, in.relay, 5_000_000, func(f *flow) error {
			return measure(&tenantFlow{flow: f, installation: in, inserts: in.forEachSchema(insertEvent)})
		})
	})
}

func (t *tenantFlow) anyInsert() string { return t.inserts[rand.N(len(t.inserts))] }

// report measures the relay with events, idle, with a new tenant and under full load. The parameters are the figures of one outbox.
func (t *tenantFlow) report(ctx context.Context, oneLags []float64, oneCommits float64) error {
	b, name, pid := t.sandbox.bench, fmt.Sprint(len(t.inserts), " schemas"), t.running.(*relayProcess).PID()
	lags, err := t.measureLatency(ctx, b.length()/2)
	if err != nil {
		return err
	}
	b.report.addLatency(name+", 200 events/s, against one outbox", lags, oneLags, latencyGoals{p50: atMost(1.5)})
	if err := t.reportResources(ctx, name+", 200 events/s"); err != nil {
		return err
	}

	time.Sleep(b.scaledDuration(settleDuration))
	length := b.length()
	relay, servers := cpuTime(pid), b.cpuUsage()
	time.Sleep(length)
	relay, servers = cpuTime(pid)-relay, b.cpuUsage().since(servers)
	if err := t.reportResources(ctx, name+", idle"); err != nil {
		return err
	}
	b.report.add(name+", idle, CPU of the relay", "% of a core", percentOfACore(relay, length), 0, atMost(3))
	b.report.add(name+", idle, CPU of PostgreSQL", "% of a core", percentOfACore(servers.postgres, length), 0, noGoal)
	if err := t.reportIdleWAL(ctx, name+", idle"); err != nil {
		return err
	}

	if err := t.installation.addSchema(ctx); err != nil {
		return err
	}
	t.inserts = t.installation.forEachSchema(insertEvent)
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
	b.report.add(name+", commits of 16 writers, against one outbox", "/s", commits, oneCommits, noGoal)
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
	length := 2 * b.length()
	time.Sleep(length)
	var bytes float64
	err := db.QueryRow(ctx, "select pg_current_wal_insert_lsn() - $1::text::pg_lsn", start).Scan(&bytes)
	b.report.add(name+", WAL", "KiB a minute", bytes/1024/length.Minutes(), 0, noGoal)
	return err
}

// reportResources adds the relay's connections to both servers, the memory of its sessions in PostgreSQL, and its own memory.
func (t *tenantFlow) reportResources(ctx context.Context, name string) error {
	report := &t.sandbox.bench.report
	sessions, sessionMemory, err1 := t.readSessions(ctx)
	memory := readMemory(t.running.(*relayProcess).PID())
	clients, err2 := t.sandbox.bench.stack.Rabbitmqctl(ctx, "--quiet", "list_connections", "client_properties")
	report.add(name+", connections to PostgreSQL", "", float64(sessions), 0, atMost(12))
	report.add(name+", their memory in PostgreSQL", "MiB", sessionMemory, 0, noGoal)
	report.add(name+", connections to RabbitMQ", "", float64(strings.Count(clients, `"connection_name","outbox-relay `)), 0, noGoal)
	report.add(name+", memory of the relay", "MiB", memory.resident, 0, noGoal)
	report.add(name+", peak memory of the relay", "MiB", memory.peak, 0, atMost(128))
	return errors.Join(err1, err2)
}

// readSessions returns the number of the relay's sessions in PostgreSQL, and their private memory in MiB.
func (t *tenantFlow) readSessions(ctx context.Context) (n int, memory float64, err error) {
	var pids []int
	err = t.sandbox.db.QueryRow(ctx, `select array(select pid from pg_stat_activity
		where datname = current_database() and starts_with(application_name, 'outbox-relay '))`).Scan(&pids)
	for _, pid := range pids {
		memory += readMemory(pid).private
	}
	return len(pids), memory, err
}

// measureStart measures the first 40 events of each outbox, on average. During them PostgreSQL plans the statements of the relay.
func (t *tenantFlow) measureStart(ctx context.Context) ([]figure, error) {
	length := time.Duration(len(t.inserts)) * 200 * time.Millisecond
	lags, err := t.measureLatency(ctx, length)
	if err != nil {
		return nil, err
	}
	sessions, memory, err := t.readSessions(ctx)
	name := fmt.Sprintf("%d schemas, first %s at 200 events/s", len(t.inserts), length)
	return append(latencyFigures(name, lags),
		figure{name + ", max", "ms", kit.Percentile(lags, 100), noGoal},
		figure{name + ", connections to PostgreSQL", "", float64(sessions), noGoal},
		figure{name + ", their memory in PostgreSQL", "MiB", memory, noGoal}), err
}

// measureLatency writes 200 events a second to random outboxes. It returns the times from COMMIT to arrival in milliseconds.
func (t *tenantFlow) measureLatency(ctx context.Context, length time.Duration) ([]float64, error) {
	w := workload{writers: 4, rate: 200, length: length, first: int(t.numbers.Load())}
	commits, err := t.sandbox.write(ctx, w, func(ctx context.Context, tx pgx.Tx, payload []byte) error {
		_, err := tx.Exec(ctx, t.anyInsert(), payload)
		return err
	})
	if err != nil {
		return nil, err
	}
	t.numbers.Add(int64(len(commits)))
	if err := t.await(ctx, len(commits)); err != nil {
		return nil, err
	}
	lags := lagsOf(commits, t.consumer.at[w.first:])
	t.sandbox.bench.log("%d outboxes, %s: %s", len(t.inserts), length, formatPercentiles(lags))
	return lags, nil
}

// measureCommits returns how many events 16 writers commit to random outboxes in a second, in the second half of -duration.
func (t *tenantFlow) measureCommits(ctx context.Context) (float64, error) {
	half := t.sandbox.bench.length() / 2
	first, end := t.numbers.Load(), now()+2*half
	var writers errgroup.Group
	for range 16 {
		writers.Go(func() error {
			return kit.WithConn(ctx, t.sandbox.databaseURL, func(conn *pgx.Conn) (err error) {
				for err == nil && now() < end {
					_, err = conn.Exec(ctx, t.anyInsert(), payload(int(t.numbers.Add(1)-1)))
				}
				return err
			})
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
