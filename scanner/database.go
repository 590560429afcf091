package scanner

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/semaphore"
)

// Database is the connection pool that the Scanners of one database share. Any goroutine may call its methods.
type Database struct {
	pool      *pgxpool.Pool
	slowConns *semaphore.Weighted // counts the connections that scans use

	behindPooler atomic.Bool // whether a pooler in transaction mode is between this process and the server
	asciiOnly    atomic.Bool // whether to store only ASCII, because the database's encoding lacks some characters of Unicode
}

// MinConns is the default and minimum size of the connection pool. The loop of an outbox uses one connection at a time. Scans, pruning,
// heartbeats and the listener's checks need others now and then. If all are in use, statements wait in the order of their arrival.
const MinConns = 8

// cachedStatements is the number of prepared statements that a connection keeps. An active outbox needs about five.
const cachedStatements = 4096

// OpenDatabase returns a Database, which connects when it is first used. behindPooler says that a pooler in transaction mode is between relay
// and server; pgbouncer is also detected automatically. Call Close to close the Database.
func OpenDatabase(ctx context.Context, poolConfig *pgxpool.Config, behindPooler bool) (d *Database, err error) {
	d = &Database{slowConns: semaphore.NewWeighted(MinConns / 2)}
	d.behindPooler.Store(behindPooler)
	poolConfig = poolConfig.Copy()
	poolConfig.MaxConns = poolSize(poolConfig, runtime.NumCPU())
	if conn := poolConfig.ConnConfig; conn.StatementCacheCapacity > 0 {
		conn.StatementCacheCapacity = max(conn.StatementCacheCapacity, cachedStatements)
	}
	// Do not ping the server before each statement, because that would double the number of round trips.
	poolConfig.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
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
	if d.pool, err = pgxpool.NewWithConfig(ctx, poolConfig); err != nil {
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

// Close closes the connection pool. No statement may be running.
func (d *Database) Close() { ClosePool(d.pool) }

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

// Use calls use with a connection, and returns its error. For statements on the tables of an outbox call [Scanner.Use] instead.
//
// If the connection is lost or gives no answer for long, Use replaces all connections, because each would make another statement fail.
func (d *Database) Use(ctx context.Context, use func(*pgx.Conn) error) error {
	conn, err := d.pool.Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()
	began := time.Now()
	err = use(conn.Conn())
	if conn.Conn().IsClosed() && (ctx.Err() == nil || time.Since(began) > statementTimeout/2) {
		d.pool.Reset()
	}
	return err
}
