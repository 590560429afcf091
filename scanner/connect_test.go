package scanner

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// openWithLimit returns a Database whose new role may have so many connections, and counts its attempts to connect.
func openWithLimit(t *testing.T, table *table, limit int) (db *Database, role string, attempts *atomic.Int64) {
	config := table.pool.Config()
	config.ConnConfig.User = one[string](table, "select current_database() || '_limited'")
	config.ConnConfig.Password = "secret"
	role = pgx.Identifier{config.ConnConfig.User}.Sanitize()
	table.exec(fmt.Sprintf("create role %s login password 'secret' connection limit %d", role, limit))
	t.Cleanup(func() { _, _ = table.pool.Exec(context.Background(), "drop role "+role) })
	attempts = new(atomic.Int64)
	config.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
		attempts.Add(1)
		return nil
	}
	db, err := OpenDatabase(t.Context(), config, false)
	check(t, err)
	t.Cleanup(db.Close)
	return db, role, attempts
}

func execOn(ctx context.Context, db *Database, statement string) error {
	ctx, cancel := context.WithTimeout(ctx, stacktest.Timeout)
	defer cancel()
	return db.Use(ctx, func(conn *pgx.Conn) error { return conn.PgConn().Exec(ctx, statement).Close() })
}

func TestAttemptsToConnectDoNotGrowWithTheStatements(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		limit               int
		statement, wantCode string
		interval            time.Duration // the mean time between two attempts is at least this
	}{
		"one connection is allowed": {1, "select", "", growInterval},
		"no connection is allowed":  {0, "select", "53300", reconnectInterval},
		"the database is read-only": {-1, "set transaction read only; create table t ()", "25006", time.Second / MinConns},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			table := newTable(t)
			db, role, attempts := openWithLimit(t, table, c.limit)
			began := time.Now()
			run := func() {
				for range 20 {
					if err := execOn(t.Context(), db, c.statement); sql.ErrorCode(err) != c.wantCode {
						t.Errorf("a statement returns %v", err)
					}
				}
			}
			run() // alone at first, because PostgreSQL may refuse all of several attempts that come at the same time
			var outboxes sync.WaitGroup
			for range 2 * MinConns {
				outboxes.Go(run)
			}
			outboxes.Wait()
			if n, took := attempts.Load(), time.Since(began); n > 2*MinConns+int64(took/c.interval) {
				t.Errorf("%d attempts to connect in %s", n, took)
			}

			table.exec("alter role " + role + " connection limit -1")
			stacktest.Eventually(t, "two statements run at the same time", func() bool {
				return db.Use(t.Context(), func(*pgx.Conn) error { return execOn(t.Context(), db, "select") }) == nil
			})
		})
	}
}

func TestStatementIsNotInterruptedAsSoonAsItsContextEnds(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	db := table.scanner(defaults()).db
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- execOn(ctx, db, "select pg_sleep(600)") }()
	stacktest.Eventually(t, "the statement is running", func() bool { return one[int](table, countSleeping) > 0 })
	cancelledAt := time.Now()
	cancel()
	if err := stacktest.Await(t, ended, "the end of the statement"); time.Since(cancelledAt) < interruptDelay {
		t.Errorf("the statement has returned %v after %s", err, time.Since(cancelledAt))
	}
}

func TestSlowScansLeaveAConnectionWithinALimit(t *testing.T) {
	t.Parallel()
	db, _, _ := openWithLimit(t, newTable(t), 2)
	p := db.pool
	for _, s := range p.slots[:3] {
		p.recordAttempt(s.conn.Ping(t.Context()))
	}
	if p.connectErr == nil {
		t.Fatal("the third connection was not refused")
	}
	p.attemptedAt = time.Time{} // the next attempt is due
	first, err := p.take(t.Context(), slotRequest{kind: kindScan})
	check(t, err)
	defer p.release(first)
	ctx, cancel := context.WithTimeout(t.Context(), 2*slowAfter)
	defer cancel()
	if second, err := p.take(ctx, slotRequest{kind: kindScan}); err == nil {
		p.release(second)
		t.Error("scans have got both connections")
	}
}

func TestHangingAttemptsToConnectNeitherPileUpNorBlockTheClose(t *testing.T) {
	t.Parallel()
	config := newTable(t).pool.Config()
	entered, release := make(chan struct{}, config.MaxConns), make(chan struct{})
	defer close(release)
	config.BeforeConnect = func(ctx context.Context, _ *pgx.ConnConfig) error {
		entered <- struct{}{}
		<-release
		return ctx.Err()
	}
	p, err := newPool(t.Context(), config)
	check(t, err)
	p.mu.Lock()
	p.connectInBackground()
	p.connectInBackground()
	if p.slots[1].isTaken() {
		t.Error("a second attempt has begun")
	}
	p.mu.Unlock()
	stacktest.Await(t, entered, "the attempt")
	closed := make(chan struct{})
	go func() {
		p.close()
		close(closed)
	}()
	stacktest.Await(t, closed, "the end of the close")
}
