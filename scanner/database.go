package scanner

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// DatabaseOptions configure a Database.
type DatabaseOptions struct {
	BehindPooler bool // whether a pooler in transaction mode is between relay and server; pgbouncer is detected automatically
	ManyOutboxes bool // whether the relay has many outboxes, so that connections have to be used sparingly and fairly
}

// Database is the connection pool that the Scanners of one database share. Any goroutine may call its methods.
type Database struct {
	pool     *pgxpool.Pool
	sharing  *sharing // nil unless the relay has many outboxes
	presence presence
	resets   atomic.Int64 // number of calls of resetPool

	lockTimeout      time.Duration // how long a statement waits for another session's lock
	localSettingsSQL string        // a statement that applies the session's settings to the current transaction only

	behindPooler atomic.Bool // whether a pooler in transaction mode is between this process and the server
	asciiOnly    atomic.Bool // whether to store only ASCII, because the database's encoding lacks some characters of Unicode

	statsResetTime atomic.Value // when PostgreSQL last reset its statistics, as text; it changes if the server crashes or is replaced
	epoch          atomic.Int64 // grows whenever the server may have lost writes, which makes all frontiers invalid
}

// MinConns is the default and minimum size of the connection pool. Three tasks use it all the time: claims, marks and releases. The rest is for
// renewals, takeovers and about a dozen other jobs, which run one statement at a time, and rarely together. No connection is reserved: if
// all are in use, statements wait in the order of their arrival.
const MinConns = 8

// OpenDatabase returns a Database, which connects when it is first used. Call Close to close it.
func OpenDatabase(ctx context.Context, poolConfig *pgxpool.Config, opts DatabaseOptions) (d *Database, err error) {
	d = &Database{lockTimeout: lockTimeout}
	d.presence.number = 1 + rand.Int32N(math.MaxInt32)
	d.behindPooler.Store(opts.BehindPooler)
	poolConfig = poolConfig.Copy()
	poolConfig.MaxConns = poolSize(poolConfig, runtime.NumCPU())
	if opts.ManyOutboxes {
		d.sharing, d.lockTimeout = newSharing(poolConfig), sharedLockTimeout
	}
	d.localSettingsSQL = localSettingsSQL(d.lockTimeout)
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
func (d *Database) Close() {
	if d.sharing != nil {
		d.sharing.pins.releaseAll()
	}
	ClosePool(d.pool)
}

// resetPool makes later statements use new connections.
func (d *Database) resetPool() {
	d.pool.Reset()
	d.resets.Add(1)
}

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
func (d *Database) Use(ctx context.Context, use func(*pgx.Conn) error) error {
	if d.sharing != nil {
		return d.usePinned(ctx, &d.sharing.pins.conns[0], use)
	}
	return d.useAny(ctx, use)
}

// useAny calls use with any connection that is not pinned.
func (d *Database) useAny(ctx context.Context, use func(*pgx.Conn) error) error {
	conn, err := d.acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()
	return d.useConn(ctx, conn.Conn(), use)
}

// useConn calls use with conn. If conn is lost, it resets the pool, because the other connections are probably lost, too, and each would
// make another statement fail.
//
// A statement that times out after a long wait also resets the pool, unless outboxes share it. Otherwise one slow statement would make
// PostgreSQL plan the statements of all outboxes again.
func (d *Database) useConn(ctx context.Context, conn *pgx.Conn, use func(*pgx.Conn) error) error {
	began := time.Now()
	err := use(conn)
	if conn.IsClosed() && (ctx.Err() == nil || d.sharing == nil && time.Since(began) > statementTimeout*2/3) {
		d.resetPool()
	}
	return err
}
