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
	// A database is idle if no event was claimed for idleAfter. Then statements take turns on one connection. If one has waited for
	// idleTurnTimeout, the database is no longer idle.
	idleAfter, idleTurnTimeout = 20 * time.Second, 50 * time.Millisecond
	// After a failed attempt to connect, statements get the same error for reconnectInterval, so that each outbox does not try on its own.
	reconnectInterval = 200 * time.Millisecond
)

// sharing divides a connection pool between outboxes, so that those in trouble can't use it up. Any goroutine may use it.
type sharing struct {
	backlogConns semaphore // for all outboxes with a backlog: half of the pool
	lockedConns  semaphore // for all outboxes whose tables are locked: a quarter of the pool
	idleConn     semaphore // for all statements while the database is idle: one connection

	busyAt        atomic.Pointer[time.Time] // when the database last needed more than one connection
	failedConnect atomic.Pointer[failure]   // the last attempt to connect that failed; nil if there was none
}

type failure struct {
	at  time.Time
	err error
}

// usage decides which part of a shared pool an outbox may use.
type usage struct {
	conns      semaphore
	hasBacklog atomic.Bool // whether claims reach their limit
	isLocked   atomic.Bool // whether a statement has found a table locked since the last successful claim
}

// semaphore contains a value for each connection that is in use.
type semaphore chan struct{}

func newSharing(poolSize int) *sharing {
	s := &sharing{backlogConns: make(semaphore, poolSize/2), lockedConns: make(semaphore, poolSize/4), idleConn: make(semaphore, 1)}
	s.busyAt.Store(&time.Time{})
	return s
}

func (s *sharing) recordBusy() { s.busyAt.Store(new(time.Now())) }

func (s *sharing) isIdle() bool { return time.Since(*s.busyAt.Load()) > idleAfter }

// use calls use with a connection of pool. If the database is idle, it then closes the other connections.
func (s *sharing) use(ctx context.Context, pool *pgxpool.Pool, use func(*pgx.Conn) error) error {
	if f := s.failedConnect.Load(); f != nil && time.Since(f.at) < reconnectInterval && pool.Stat().IdleConns() == 0 {
		return f.err
	}
	if s.isIdle() {
		select {
		case s.idleConn <- struct{}{}:
			defer func() { <-s.idleConn }()
		case <-time.After(idleTurnTimeout):
			s.recordBusy()
		}
	}
	conn, err := pool.Acquire(ctx)
	if err != nil {
		if _, ok := errors.AsType[*pgconn.ConnectError](err); ok {
			s.failedConnect.Store(&failure{time.Now(), err})
		}
		return err
	}
	defer conn.Release()
	if err = use(conn.Conn()); err == nil && s.isIdle() {
		for _, other := range pool.AcquireAllIdle(ctx) {
			_ = other.Conn().Close(ctx)
			other.Release()
		}
	}
	return err
}

// Use calls use with a connection, and returns its error. If the relay has many outboxes, Use first waits until this one may have another
// connection. So use must not call methods of the Scanner.
func (s *Scanner) Use(ctx context.Context, use func(*pgx.Conn) error) error {
	return s.withConn(ctx, func(conn *pgx.Conn) error {
		if err := s.db.checkTableLocks(ctx, conn, "table "+pgx.Identifier{s.opts.Schema, "events"}.Sanitize()); err != nil {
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
	isLocked := s.usage.isLocked.Load()
	if isLocked {
		limits, reason = append(limits, shared.lockedConns), errTableLocked
	} else if s.usage.hasBacklog.Load() {
		limits = append(limits, shared.backlogConns)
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
	return s.db.Use(ctx, use)
}
