package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// idle measures the statements and the CPU time of a relay that has no events to publish. It counts the statements in PostgreSQL's log,
// which contains the application_name of each session, so that only the relay's statements count.
func idle(ctx context.Context, b *bench) error {
	if err := b.measureIdle(ctx, "idle", 12+12+6+4); err != nil { // scans, heartbeats, checks of the schema's version, and the listener's pings
		return err
	}
	return b.measureIdle(ctx, "idle with --wake=none --scan-interval=30s", 2+2+6, "--wake=none", "--scan-interval=30s")
}

// measureIdle measures a relay with the given flags. maxStatements is the goal for a minute.
func (b *bench) measureIdle(ctx context.Context, name string, maxStatements float64, flags ...string) error {
	length := b.scaledDuration(time.Minute)
	return b.withSandbox(ctx, classic, func(sb *sandbox) error {
		if err := (outbox{}).prepare(ctx, sb); err != nil {
			return err
		}
		err := kit.Exec(ctx, sb.databaseURL, "alter database "+sb.name+" set log_statement = 'all'",
			"alter system set log_line_prefix = '%a: '", "select pg_reload_conf()")
		if err != nil {
			return err
		}
		r, err := outbox{flags: flags}.run(sb)
		if err != nil {
			return err
		}
		time.Sleep(12 * time.Second) // until the relay is idle
		before, err1 := b.countStatements()
		cpu := cpuTime(r.PID())
		time.Sleep(length)
		cpu = cpuTime(r.PID()) - cpu
		after, err2 := b.countStatements()
		b.report.add(name+", statements a minute", "", float64(after-before)/length.Minutes(), 0, atMost(maxStatements))
		b.report.add(name+", CPU of the relay", "% of a core", percentOfACore(cpu, length), 0, atMost(0.1))
		return errors.Join(err1, err2, r.stop())
	})
}

// countStatements returns the number of statements of relays in PostgreSQL's log.
func (b *bench) countStatements() (int, error) {
	log, err := os.ReadFile(filepath.Join(b.stack.Dir, "postgres.log"))
	return len(regexp.MustCompile(`(?m)^outbox-relay .*: LOG: +(statement:|execute )`).FindAllIndex(log, -1)), err
}
