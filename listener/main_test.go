package listener

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestMain(m *testing.M) { stacktest.VerifyTestMain(m) }

// fixture is a running listener, with its log and a database that contains the outbox.
type fixture struct {
	*Listener
	*Subscription
	tb   testing.TB
	pool *pgxpool.Pool
	logs stacktest.Buffer
	uses atomic.Int64 // how often the listener has used a connection of the pool

	insteadOfUse atomic.Pointer[func(use func() error) error] // if not nil, is called when the listener wants to use one
}

const name = "the listener under test"

const insertInto = `insert into %s.events (aggregate_type, aggregate_id, event_type, payload) values ('test', '1', 'test.event', '{}')`

// listen runs a listener until the test ends. It connects to listenURL, and everything else in the test to url.
func listen(tb testing.TB, url, listenURL string) *fixture {
	tb.Helper()
	b := &fixture{tb: tb}
	conn, err := pgx.Connect(tb.Context(), url)
	if err == nil {
		err = errors.Join(sql.Migrate(tb.Context(), conn, "outbox", nil), conn.Close(tb.Context()))
	}
	if err == nil {
		b.pool, err = pgxpool.New(tb.Context(), url+"&pool_max_conns=10")
	}
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(b.pool.Close)
	config, err := pgx.ParseConfig(listenURL)
	if err != nil {
		tb.Fatal(err)
	}
	config.RuntimeParams["application_name"] = name
	b.Listener = New(Options{
		Connect: func(ctx context.Context) (*pgx.Conn, error) { return pgx.ConnectConfig(ctx, config) },
		UseConn: b.useConn, UseOutboxConn: b.useConn,
		Logger: slog.New(slog.NewTextHandler(&b.logs, &slog.HandlerOptions{Level: slog.LevelDebug})),
	})
	b.Subscription = b.Subscribe("outbox")
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { b.Run(ctx) })
	tb.Cleanup(func() {
		cancel()
		running.Wait()
		if tb.Failed() {
			tb.Log(b.logs.String())
		}
	})
	return b
}

func start(tb testing.TB) *fixture {
	tb.Helper()
	url := stacktest.NewDatabase(tb)
	b := listen(tb, url, url)
	b.eventually("connected", b.Connected)
	return b
}

func (b *fixture) useConn(ctx context.Context, use func(*pgx.Conn) error) error {
	defer b.uses.Add(1)
	run := func() error { return b.pool.AcquireFunc(ctx, func(c *pgxpool.Conn) error { return use(c.Conn()) }) }
	if instead := b.insteadOfUse.Load(); instead != nil {
		return (*instead)(run)
	}
	return run()
}

// logged returns how often the log contains a text.
func (b *fixture) logged(text string) int { return strings.Count(b.logs.String(), text) }

func (b *fixture) eventually(what string, is func() bool) {
	b.tb.Helper()
	stacktest.Eventually(b.tb, what, is)
}

func (b *fixture) exec(sql string, args ...any) {
	b.tb.Helper()
	if _, err := b.pool.Exec(b.tb.Context(), sql, args...); err != nil {
		b.tb.Fatal(err)
	}
}

func (b *fixture) count(sql string, args ...any) (n int) {
	b.tb.Helper()
	if err := b.pool.QueryRow(b.tb.Context(), sql, args...).Scan(&n); err != nil {
		b.tb.Fatal(err)
	}
	return n
}

// sessions returns the number of the listener's sessions. One that was lost may take a moment to end.
func (b *fixture) sessions() int {
	b.tb.Helper()
	return b.count("select count(*) from pg_stat_activity where datname = current_database() and application_name = $1", name)
}

func (b *fixture) terminate() {
	b.tb.Helper()
	b.exec("select pg_terminate_backend(pid) from pg_stat_activity where datname = current_database() and application_name = $1", name)
}

func (b *fixture) insert() {
	b.tb.Helper()
	b.exec(fmt.Sprintf(insertInto, "outbox"))
}

func (b *fixture) await(c <-chan struct{}, what string) {
	b.tb.Helper()
	stacktest.Await(b.tb, c, what)
}
