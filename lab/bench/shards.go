package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

// shardCount is the number of databases in the scenario shards. Number i is on server i modulo 3.
const shardCount = 20

// shards measures a relay that serves 20 databases on three servers: idle, and while one server is frozen and one outbox has a backlog.
func shards(ctx context.Context, b *bench) error {
	servers := []*stack.Stack{b.stack}
	for range 2 {
		s, err := stack.Start(ctx, stack.Options{NoRabbitMQ: true})
		if err != nil {
			return err
		}
		defer func() { _ = s.Close() }()
		servers = append(servers, s)
	}
	return b.eachRound(ctx, func(ctx context.Context) error {
		return b.withSandbox(ctx, classic, func(sb *sandbox) error {
			urls, relay, err := sb.createShards(ctx, servers)
			if err != nil {
				return err
			}
			backlog, err := sb.consumeLoad(b.scaled(1_000_000))
			if err != nil {
				return err
			}
			defer backlog.stop()
			f, err := sb.begin(ctx, relay, liveEvents.events(maxCrowdDuration))
			if err != nil {
				return err
			}
			return errors.Join(f.reportShards(ctx, urls, servers[2].Postgres, backlog), f.end())
		})
	})
}

// createShards returns the URLs of databases with an outbox each, and a relay for them all. The first is the database of the sandbox.
func (sb *sandbox) createShards(ctx context.Context, servers []*stack.Stack) (urls []string, relay outbox, err error) {
	config := []byte("outboxes:\n")
	for i := range shardCount {
		shard, name, serverURL := *sb, fmt.Sprint(sb.name, "_", i), servers[i%len(servers)].DatabaseURL
		if i > 0 {
			shard.databaseURL = strings.Replace(serverURL, "/postgres?", "/"+name+"?", 1)
			err = withConn(ctx, serverURL, func(conn *pgx.Conn) error {
				_, err := conn.Exec(ctx, "create database "+name)
				return err
			})
		}
		if err := errors.Join(err, relay.prepare(ctx, &shard)); err != nil {
			return nil, relay, err
		}
		urls, config = append(urls, shard.databaseURL), fmt.Appendf(config, "  - {name: %s, database-url: %q}\n", name, shard.databaseURL)
	}
	path := filepath.Join(sb.bench.dir, "shards.yaml")
	return urls, outbox{flags: []string{"--config=" + path}, kill: true}, os.WriteFile(path, config, 0o600)
}

// reportShards counts the connections of the idle relay. Then it freezes the third server, lets the first outbox drain a backlog that is
// not marked as bulk, and measures live events in all other outboxes.
func (f *flow) reportShards(ctx context.Context, urls []string, third *stack.Server, backlog *consumer) error {
	b := f.sandbox.bench
	time.Sleep(b.scaledDuration(settleDuration))
	live, most := liveEvents, 0
	for i, url := range urls {
		if i > 0 && i%3 != 2 {
			live.databaseURLs = append(live.databaseURLs, url)
		}
		err := withConn(ctx, url, func(conn *pgx.Conn) error {
			sessions, err := relaySessions(ctx, conn)
			most = max(most, len(sessions))
			return err
		})
		if err != nil {
			return err
		}
	}
	live.writers = len(live.databaseURLs)
	b.report.add("20 databases, idle, most connections to one", "", float64(most), 0, atMost(2))

	if err := third.Freeze(); err != nil {
		return err
	}
	r, err := f.runCrowd(ctx, crowd{cause: insertCrowd("bulk", "false")}, backlog, live)
	if err := errors.Join(err, third.Thaw()); err != nil {
		return err
	}
	const name = "20 databases, a frozen server and a backlog"
	b.report.addLatency(name+", other outboxes", r.during.lags, nil, latencyGoals{p99: atMost(100)})
	b.report.add(name+", other outboxes from the end of their commit, p99", "ms", percentile(r.afterCommit.lags, 99), 0, noGoal)
	b.report.add(name+", their events missing", "events", float64(r.before.missing+r.during.missing), 0, atMost(0))
	b.report.add(name+", drain", "/s", r.rate, 0, noGoal)
	return nil
}

func withConn(ctx context.Context, url string, use func(*pgx.Conn) error) error {
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return err
	}
	return errors.Join(use(conn), conn.Close(ctx))
}
