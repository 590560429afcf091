package main

import (
	"bufio"
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// idle measures the statements and the CPU time of a relay that has no events to publish. It counts the statements in PostgreSQL's log,
// which contains the application_name of each session, so that only the relay's statements count.
func idle(ctx context.Context, b *bench) error {
	if err := b.measureIdle(ctx, "idle", 12+6+4); err != nil { // the scans, the checks of the schema's version, and the listener's pings
		return err
	}
	return b.measureIdle(ctx, "idle with --wake=none --scan-interval=30s", 2+6, "--wake=none", "--scan-interval=30s")
}

// measureIdle measures a relay with the given flags. maxStatements is the goal for a minute.
func (b *bench) measureIdle(ctx context.Context, name string, maxStatements float64, flags ...string) error {
	length := b.scaledDuration(time.Minute)
	return b.withSandbox(ctx, classic, func(sb *sandbox) error {
		if err := (outbox{}).prepare(ctx, sb); err != nil {
			return err
		}
		for _, statement := range []string{
			"alter system set log_statement = 'all'", "alter system set log_line_prefix = '%a: '", "select pg_reload_conf()",
		} {
			if _, err := sb.db.Exec(ctx, statement); err != nil {
				return err
			}
		}
		r, err := outbox{flags: flags}.run(ctx, sb)
		if err != nil {
			return err
		}
		time.Sleep(12 * time.Second) // until the relay is idle
		statements, err := sb.countStatements()
		if err != nil {
			return err
		}
		cpu, err := cpuTime(r.pid, false)
		if err != nil {
			return err
		}
		time.Sleep(length)
		cpuAfter, err := cpuTime(r.pid, false)
		if err != nil {
			return err
		}
		after, err := sb.countStatements()
		if err != nil {
			return err
		}
		minutes := length.Minutes()
		b.report.add(name+", statements a minute", "", float64(after-statements)/minutes, 0, atMost(maxStatements))
		b.report.add(name+", CPU of the relay", "% of a core", (cpuAfter-cpu).Seconds()/length.Seconds()*100, 0, atMost(0.1))
		for _, statement := range []string{"alter system reset all", "select pg_reload_conf()"} {
			if _, err := sb.db.Exec(ctx, statement); err != nil {
				return err
			}
		}
		return r.stop()
	})
}

// countStatements returns the number of statements of relays in PostgreSQL's log.
func (sb *sandbox) countStatements() (n int, err error) {
	f, err := os.Open(filepath.Join(sb.bench.stack.Dir, "postgres.log"))
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }()
	lines := bufio.NewScanner(f)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		name, rest, _ := strings.Cut(lines.Text(), ": LOG:")
		if strings.HasPrefix(name, "outbox-relay ") && (strings.Contains(rest, "statement:") || strings.Contains(rest, "execute ")) {
			n++
		}
	}
	return n, lines.Err()
}
