package scanner

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// outboxesPerPin is the number of consecutive outboxes that get the same connection. So an idle database with few outboxes needs only one.
	outboxesPerPin = 16
	// If a statement has occupied a pinned connection for slowStatement, others no longer wait for it.
	slowStatement = 50 * time.Millisecond
	// A database is idle if no event was claimed for idleAfter.
	idleAfter = 8 * time.Second
)

// pins assigns a connection to each outbox. PostgreSQL plans the statements of an outbox in each session that runs them, which takes tens of
// milliseconds and more than a megabyte. If 200 outboxes used any of eight connections, these sessions would need 2 GiB.
type pins struct {
	conns     []pinnedConn
	lifetime  time.Duration             // of a connection
	claimedAt atomic.Pointer[time.Time] // when events were last claimed; nil if never

	mu       sync.Mutex
	outboxes int // on all connections together
}

// pinnedConn is a connection that is kept out of the pool.
type pinnedConn struct {
	outboxes int // number of outboxes that are assigned to it; guarded by pins.mu

	turn semaphore                     // of capacity 1; guards conn, acquiredAt and resets
	slow atomic.Pointer[chan struct{}] // closed once a statement has run for slowStatement; replaced when the statement ends

	conn       *pgxpool.Conn // nil if there is none
	acquiredAt time.Time
	resets     int64 // the value of Database.resets at that time
}

func newPins(conns int, lifetime time.Duration) *pins {
	p := &pins{conns: make([]pinnedConn, conns), lifetime: lifetime}
	for i := range p.conns {
		p.conns[i].turn = make(semaphore, 1)
		p.conns[i].slow.Store(new(make(chan struct{})))
	}
	return p
}

// assign returns the connection for another outbox. Call unassign when the outbox has stopped.
func (p *pins) assign() *pinnedConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	emptiest := &p.conns[0]
	for i := range p.conns {
		if c := &p.conns[i]; c.outboxes/outboxesPerPin < emptiest.outboxes/outboxesPerPin {
			emptiest = c
		}
	}
	emptiest.outboxes++
	p.outboxes++
	return emptiest
}

func (p *pins) unassign(c *pinnedConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c.outboxes--
	p.outboxes--
}

// isWorthWaiting reports whether a statement should wait for its connection instead of taking another. That saves connections in an idle
// database, and plans in one with many outboxes. Behind a pooler no plans are kept.
func (p *pins) isWorthWaiting(behindPooler bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	claimedAt := p.claimedAt.Load()
	return claimedAt == nil || time.Since(*claimedAt) > idleAfter || p.outboxes > outboxesPerPin && !behindPooler
}

// releaseAll returns the connections to the pool. No statement may be running.
func (p *pins) releaseAll() {
	for i := range p.conns {
		p.conns[i].release()
	}
}

func (c *pinnedConn) release() {
	if c.conn != nil {
		c.conn.Release()
		c.conn = nil
	}
}

// takeTurn reports whether the caller has got the connection. If wait is true, it waits until the connection is free or a statement
// on it becomes slow.
func (c *pinnedConn) takeTurn(ctx context.Context, wait bool) bool {
	select {
	case c.turn <- struct{}{}:
		return true
	default:
	}
	if wait {
		select {
		case c.turn <- struct{}{}:
			return true
		case <-*c.slow.Load():
		case <-ctx.Done():
		}
	}
	return false
}

// usePinned calls use with the connection c, or with another one if c is occupied.
func (d *Database) usePinned(ctx context.Context, c *pinnedConn, use func(*pgx.Conn) error) (err error) {
	if !c.takeTurn(ctx, d.sharing.pins.isWorthWaiting(d.behindPooler.Load())) {
		return d.useAny(ctx, use)
	}
	slow := *c.slow.Load()
	timer := time.AfterFunc(slowStatement, func() { close(slow) })
	defer func() {
		if !timer.Stop() {
			c.slow.Store(new(make(chan struct{})))
		}
		<-c.turn
	}()
	resets := d.resets.Load()
	if c.conn == nil || c.conn.Conn().IsClosed() || c.resets != resets || time.Since(c.acquiredAt) > d.sharing.pins.lifetime {
		c.release()
		if c.conn, err = d.acquire(ctx); err != nil {
			return err
		}
		c.acquiredAt, c.resets = time.Now(), resets
	}
	return d.useConn(ctx, c.conn.Conn(), use)
}
