package scanner

import (
	"context"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestPoolSizeThatEqualsTheNumberOfCPUs(t *testing.T) {
	const cpus = 16
	for url, want := range map[string]int32{"postgres://db/": MinConns, "postgres://db/?pool_max_conns=16": cpus} {
		config, err := pgxpool.ParseConfig(url)
		if err != nil {
			t.Fatal(err)
		}
		config.MaxConns = cpus
		if got := poolSize(config, cpus); got != want {
			t.Errorf("%s: %d connections, want %d", url, got, want)
		}
	}
}

const countSleeping = "select count(*) from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'"

// Beside an old snapshot a scan can take minutes, and each outbox has one.
func TestSlowScansLeaveConnectionsForOtherStatements(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	ctx, cancel := context.WithCancel(t.Context())
	var scans sync.WaitGroup
	defer scans.Wait()
	defer cancel()
	for range 2 * MinConns {
		scans.Go(func() { _, _ = exec(ctx, s.querySlowly, "select pg_sleep(600)", nil) })
	}
	stacktest.Eventually(t, "scans are running", func() bool { return one[int](table, countSleeping) >= MinConns/2 })
	_, err := s.ReadOwner(t.Context())
	check(t, err)
	if n := one[int](table, countSleeping); n != MinConns/2 {
		t.Errorf("%d scans are running, want %d", n, MinConns/2)
	}
}
