package scanner

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// addOutboxes lets a pool believe that it serves more than a few outboxes.
func addOutboxes(p *pool) {
	for i := range fewOutboxes {
		p.home(fmt.Sprint("tenant_", i))
	}
}

// occupy keeps the connection of home in use until the test ends, like a slow statement.
func occupy(t *testing.T, p *pool, home *slot) {
	s, err := p.take(t.Context(), slotRequest{home: home})
	check(t, err)
	t.Cleanup(func() { p.release(s) })
}

// backendOf returns the process id of the session that executes a statement of s, and whether it keeps that statement prepared.
func backendOf(t *testing.T, s *Scanner) (pid int, isPrepared bool) {
	t.Helper()
	const query = "select pg_backend_pid(), exists (select from pg_prepared_statements where statement like '%pg_backend_pid%')"
	check(t, s.query(kindEvents)(t.Context(), query, nil, func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{&pid, &isPrepared}, func() error { return nil })
		return err
	}))
	return pid, isPrepared
}

func TestOneOfManyOutboxesKeepsItsPlansOnOneConnection(t *testing.T) {
	t.Parallel()
	s := newTable(t).scanner(defaults())
	addOutboxes(s.db.pool)
	homePID, isPrepared := backendOf(t, s)
	if !isPrepared {
		t.Error("the statement is not prepared at home")
	}

	t.Run("beside a slow statement", func(t *testing.T) {
		occupy(t, s.db.pool, s.db.homeOf("outbox"))
		if pid, isPrepared := backendOf(t, s); pid == homePID || isPrepared {
			t.Errorf("session %d, home %d, prepared %t; want another session that keeps no plan", pid, homePID, isPrepared)
		}
		_, err := s.ReadOwner(t.Context())
		check(t, err)
	})

	if pid, _ := backendOf(t, s); pid != homePID {
		t.Errorf("session %d, want its home %d again", pid, homePID)
	}
}

func TestOutboxWhoseHomeCannotConnectUsesAnotherConnection(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	db, role, _ := openWithLimit(t, table, 1)
	s := New(db, defaults())

	addOutboxes(db.pool)
	onlyPID, _ := backendOf(t, s) // at its home
	other := defaults()
	other.Schema = "other"
	if pid, _ := backendOf(t, New(db, other)); pid != onlyPID {
		t.Errorf("session %d, want %d", pid, onlyPID)
	}
	check(t, db.Use(t.Context(), func(conn *pgx.Conn) error { return conn.Ping(t.Context()) }))

	table.exec("alter role " + role + " connection limit -1")
	stacktest.Eventually(t, "the outbox is back at its home", func() bool {
		_, isPrepared := backendOf(t, New(db, other))
		return isPrepared && db.homeOf("other").isConnected()
	})
}

// pgx goes on connecting after the statement has given up. The next statement must not wait for that.
func TestConnectionThatHangsWhileOpeningIsPassedOver(t *testing.T) {
	t.Parallel()
	config := newTable(t).pool.Config()
	firstCtx, giveUp := context.WithCancel(t.Context())
	config.BeforeConnect = func(ctx context.Context, _ *pgx.ConnConfig) error {
		if firstCtx.Err() == nil {
			giveUp()
			<-ctx.Done() // until the pool is closed
		}
		return ctx.Err()
	}
	db, err := OpenDatabase(t.Context(), config, false)
	check(t, err)
	defer db.Close()
	doNothing := func(*pgx.Conn) error { return nil }
	if db.Use(firstCtx, doNothing) == nil {
		t.Fatal("the first statement has got a connection")
	}
	used := make(chan error, 1)
	go func() { used <- db.Use(t.Context(), doNothing) }()
	check(t, stacktest.Await(t, used, "the second statement"))
}

// withFakeClock calls test with a pool that never connects.
func withFakeClock(t *testing.T, test func(t *testing.T, p *pool)) {
	synctest.Test(t, func(t *testing.T) {
		config, err := pgxpool.ParseConfig(fmt.Sprint("postgres://db/?pool_max_conns=", MinConns))
		check(t, err)
		p, err := newPool(t.Context(), config)
		check(t, err)
		t.Cleanup(p.close)
		test(t, p)
	})
}

func TestOnlyTheStartOfASlowStatementDelaysItsNeighbors(t *testing.T) {
	withFakeClock(t, func(t *testing.T, p *pool) {
		if p.home("outbox") != nil {
			t.Error("a single outbox has a home, so its claims may wait for its scans")
		}
		addOutboxes(p)
		home := p.home("outbox")
		occupy(t, p, home)
		for _, want := range []time.Duration{slowAfter, 0} {
			began := time.Now()
			occupy(t, p, home)
			if waited := time.Since(began); waited != want {
				t.Errorf("waited for %s, want %s", waited, want)
			}
		}
	})
}

// On a busy machine, planning the statement elsewhere would only add to the load.
func TestStatementWaitsForItsHomeBehindQuickOnes(t *testing.T) {
	withFakeClock(t, func(t *testing.T, p *pool) {
		home := p.slots[spareSlots]
		var statements sync.WaitGroup
		for range 10 {
			statements.Go(func() {
				s, err := p.take(t.Context(), slotRequest{home: home})
				if err != nil || s != home {
					t.Errorf("a statement has not got its home: %v", err)
					return
				}
				time.Sleep(slowAfter / 2)
				p.release(s)
			})
		}
		statements.Wait()
	})
}

func TestWhoGetsAConnectionThatBecomesFree(t *testing.T) {
	withFakeClock(t, func(t *testing.T, p *pool) {
		occupyAll(t, p, kindScan)
		occupyAll(t, p, kindPrune)
		occupy(t, p, nil)
		last, err := p.take(t.Context(), slotRequest{})
		check(t, err)

		var served []string
		var statements sync.WaitGroup
		arrive := func(name string, request slotRequest, timeout time.Duration) {
			statements.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				if s, err := p.take(ctx, request); err == nil {
					served = append(served, name)
					p.release(s)
				}
			})
			time.Sleep(time.Millisecond)
		}
		arrive("given up", slotRequest{home: last}, time.Millisecond)
		arrive("away, and waiting for long", slotRequest{home: p.slots[spareSlots]}, time.Hour)
		time.Sleep(awayPenalty)
		arrive("away", slotRequest{home: p.slots[spareSlots]}, time.Hour)
		arrive("at home", slotRequest{home: last}, time.Hour)
		arrive("of another kind", slotRequest{kind: kindHeartbeat}, time.Hour)
		p.release(last)
		statements.Wait()
		want := []string{"of another kind", "away, and waiting for long", "at home", "away"}
		if !slices.Equal(served, want) {
			t.Errorf("served %q, want %q", served, want)
		}
	})
}
