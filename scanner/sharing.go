package scanner

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// maxConnsOfOutbox is the number of connections that one of many outboxes may use at a time.
	maxConnsOfOutbox = 5
	// sharedLockTimeout replaces lockTimeout, because other outboxes may need the connection.
	sharedLockTimeout = 100 * time.Millisecond
	// sharedCacheFactor enlarges pgx's caches of statements, by default to 4,096. An active outbox needs about ten entries.
	sharedCacheFactor = 8
	// A connection that is not pinned is closed if it was not used for spareIdleTimeout.
	spareIdleTimeout = 10 * time.Second
	// After a failed attempt to connect, statements get the same error for reconnectInterval, so that each outbox does not try on its own.
	reconnectInterval = 200 * time.Millisecond
)

// sharing divides a connection pool between outboxes, so that those in trouble can't use it up. Any goroutine may use it.
type sharing struct {
	pins        *pins     // connections that are reserved for healthy outboxes: up to half of the pool
	slowConns   semaphore // limits outboxes with a backlog or a locked table to the other half, minus one spare connection
	lockedConns semaphore // the part of slowConns that outboxes with a locked table may use: a quarter of the pool

	failedConnect atomic.Pointer[failure] // the last attempt to connect that failed; nil if there was none
}

type failure struct {
	at  time.Time
	err error
}

// usage decides which part of a shared pool an outbox may use.
type usage struct {
	conns      semaphore
	pinned     *pinnedConn
	hasBacklog atomic.Bool // whether claims reach their limit
	isLocked   atomic.Bool // set after a lock timeout; cleared when the retry or any claim succeeds
}

// semaphore contains a value for each connection that is in use.
type semaphore chan struct{}

// newSharing changes config for a pool that many outboxes share, and returns its division.
func newSharing(config *pgxpool.Config) *sharing {
	config.MaxConnIdleTime, config.HealthCheckPeriod = spareIdleTimeout, spareIdleTimeout/2
	config.ConnConfig.StatementCacheCapacity *= sharedCacheFactor
	config.ConnConfig.DescriptionCacheCapacity *= sharedCacheFactor
	size := int(config.MaxConns)
	return &sharing{slowConns: make(semaphore, size/2-1), lockedConns: make(semaphore, size/4), pins: newPins(size/2, config.MaxConnLifetime)}
}

// acquire takes a connection from the pool.
func (d *Database) acquire(ctx context.Context) (*pgxpool.Conn, error) {
	if d.sharing == nil {
		return d.pool.Acquire(ctx)
	}
	if f := d.sharing.failedConnect.Load(); f != nil && time.Since(f.at) < reconnectInterval && d.pool.Stat().IdleConns() == 0 {
		return nil, f.err
	}
	conn, err := d.pool.Acquire(ctx)
	if _, ok := errors.AsType[*pgconn.ConnectError](err); ok {
		d.sharing.failedConnect.Store(&failure{time.Now(), err})
	}
	return conn, err
}

// Use calls use with a connection, and returns its error. If the relay has many outboxes, Use first waits until this one may have another
// connection. So use must not call methods of the Scanner.
func (s *Scanner) Use(ctx context.Context, use func(*pgx.Conn) error) error {
	return s.useTable(ctx, "events", use)
}

// useTable is like Use, for statements that would wait if the given table or view is locked.
func (s *Scanner) useTable(ctx context.Context, table string, use func(*pgx.Conn) error) error {
	return s.withConn(ctx, func(conn *pgx.Conn) error {
		if err := s.db.checkTableLocks(ctx, conn, "table "+pgx.Identifier{s.opts.Schema, table}.Sanitize()); err != nil {
			return err
		}
		return use(conn)
	})
}

// withConn is Use without the check for a locked table.
func (s *Scanner) withConn(ctx context.Context, use func(*pgx.Conn) error) error {
	shared := s.db.sharing
	if shared == nil {
		return s.db.Use(ctx, use)
	}
	limits, reason := []semaphore{s.usage.conns}, errNoFreeConn
	isLocked, hasBacklog := s.usage.isLocked.Load(), s.usage.hasBacklog.Load()
	if isLocked {
		limits, reason = append(limits, shared.lockedConns, shared.slowConns), errTableLocked
	} else if hasBacklog {
		limits = append(limits, shared.slowConns)
	}
	for _, limit := range limits {
		select {
		case limit <- struct{}{}:
			defer func() { <-limit }()
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", reason, ctx.Err())
		}
	}
	if isLocked && !s.db.hasTimeForLock(ctx) {
		return fmt.Errorf("%w: %w", errTableLocked, context.DeadlineExceeded)
	}
	if isLocked || hasBacklog {
		return s.db.useAny(ctx, use)
	}
	return s.db.usePinned(ctx, s.usage.pinned, use)
}
