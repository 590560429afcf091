package scanner

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/throttle"
)

// Database is the connection pool that the Scanners of one database share. Any goroutine may call its methods.
type Database struct {
	pool           *pool
	readOnlyResets throttle.Throttle // without it, each statement on a read-only database would open a connection

	behindPooler atomic.Bool // whether a pooler in transaction mode is between this process and the server
	asciiOnly    atomic.Bool // whether to store only ASCII, because the database's encoding lacks some characters of Unicode
}

// MinConns is the default and minimum size of the connection pool. The loop of an outbox uses one connection at a time. Scans, pruning,
// heartbeats and the listener's checks need others now and then. If all are in use, statements wait for one.
const MinConns = 8

// cachedStatements is the number of prepared statements that a connection keeps. An active outbox needs about five.
const cachedStatements = 4096

// interruptDelay is how long a running statement may go on after its context has ended. To interrupt it, pgx closes the
// connection, and all its plans are lost. Under overload many statements get a connection just before their timeout, so
// without this delay the relay would reconnect all the time, and become slower still.
const interruptDelay = 500 * time.Millisecond

// OpenDatabase returns a Database, which connects when it is first used. behindPooler says that a pooler in transaction mode is between relay
// and server; pgbouncer is also detected automatically. Call Close to close the Database.
func OpenDatabase(ctx context.Context, poolConfig *pgxpool.Config, behindPooler bool) (d *Database, err error) {
	d = &Database{readOnlyResets: throttle.Throttle{Interval: time.Second}}
	d.behindPooler.Store(behindPooler)
	poolConfig = poolConfig.Copy()
	poolConfig.MaxConns = poolSize(poolConfig, runtime.NumCPU())
	if conn := poolConfig.ConnConfig; conn.StatementCacheCapacity > 0 {
		conn.StatementCacheCapacity = max(conn.StatementCacheCapacity, cachedStatements)
	}
	// Do not ping the server before each statement, because that would double the number of round trips.
	poolConfig.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	poolConfig.ConnConfig.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.DeadlineContextWatcherHandler{Conn: conn.Conn(), DeadlineDelay: interruptDelay}
	}
	beforeConnect := poolConfig.BeforeConnect
	poolConfig.BeforeConnect = func(ctx context.Context, connConfig *pgx.ConnConfig) error {
		if d.behindPooler.Load() { // which does not support prepared statements
			connConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
		}
		if beforeConnect != nil {
			return beforeConnect(ctx, connConfig)
		}
		return nil
	}
	poolConfig.AfterConnect = d.inspectServer
	// If inspectServer has closed the connection, the pool opens another one.
	poolConfig.PrepareConn = func(_ context.Context, conn *pgx.Conn) (bool, error) { return !conn.IsClosed(), nil }
	if d.pool, err = newPool(ctx, poolConfig); err != nil {
		return nil, fmt.Errorf("preparing connections to PostgreSQL: %w", err)
	}
	return d, nil
}

// poolSize returns the configured size of the pool, but at least MinConns. It ignores pgx's default, which is the number of CPUs.
func poolSize(config *pgxpool.Config, cpus int) int32 {
	if int(config.MaxConns) == cpus && !strings.Contains(config.ConnString(), "pool_max_conns") {
		return MinConns
	}
	return max(config.MaxConns, MinConns)
}

// MayUsePooler reports whether a pooler was detected between this process and the server, or OpenDatabase was told of one.
func (d *Database) MayUsePooler() bool { return d.behindPooler.Load() }

// Close closes the connection pool. No statement may be running.
func (d *Database) Close() { d.pool.close() }

// closeTimeout is the time that ClosePool waits for the server to close its side of the connections.
const closeTimeout = time.Second

// ClosePool closes the connections of a pool. If the server does not answer, ClosePool returns after closeTimeout. The pool's own Close
// would wait for 15 seconds.
func ClosePool(pool *pgxpool.Pool) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		pool.Close()
	}()
	select {
	case <-done:
	case <-time.After(closeTimeout):
	}
}

// Use calls use with a connection, and returns its error. It is for the few statements that serve all outboxes, such as
// the listener's check. These have their own share of the connections.
//
// If the connection is lost or gives no answer for long, Use replaces all connections, because each would make another statement fail.
func (d *Database) Use(ctx context.Context, use func(*pgx.Conn) error) error {
	return d.use(ctx, slotRequest{kind: kindDatabase}, func(conn *pgx.Conn, _ bool) error { return use(conn) })
}

// UseForOutbox is like Use, for the notifications between the relays of one outbox. These queue with the heartbeats.
func (d *Database) UseForOutbox(ctx context.Context, use func(*pgx.Conn) error) error {
	return d.use(ctx, slotRequest{kind: kindHeartbeat}, func(conn *pgx.Conn, _ bool) error { return use(conn) })
}

// homeOf returns the home of the outbox in a schema (see [pool]), or nil. Behind a pooler there is none, because nothing is prepared.
func (d *Database) homeOf(schema string) *slot {
	if d.behindPooler.Load() {
		return nil
	}
	return d.pool.home(schema)
}

// use is like Use, for any request. isAway is true if the request has a home, but has got another connection.
func (d *Database) use(ctx context.Context, request slotRequest, use func(conn *pgx.Conn, isAway bool) error) error {
	slot, conn, err := d.pool.acquire(ctx, request)
	if err != nil {
		return err
	}
	defer d.pool.release(slot)
	defer conn.Release()
	began := time.Now()
	err = use(conn.Conn(), request.home != nil && slot != request.home)
	wasInterrupted := ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded) // use may have its own timeout
	if conn.Conn().IsClosed() && (!wasInterrupted || time.Since(began) > statementTimeout/2) {
		d.pool.reset()
	}
	if isReadOnly(err) { // a server that has become a standby keeps its connections, but new ones lead to the primary
		if d.readOnlyResets.Allow() {
			d.pool.reset()
		}
		return fmt.Errorf("the database is read-only, or a standby: %w", err)
	}
	return err
}
