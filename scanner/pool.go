package scanner

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// fewOutboxes is the number of outboxes up to which none has a home. Even on all connections their plans take little memory.
	fewOutboxes = 16
	// spareSlots is the number of slots that are no outbox's home. They serve the statements that can't use a home, even if all homes are busy.
	spareSlots = 2
	// slowAfter is the time after which a statement is slow, so that others no longer wait for its connection. If it were shorter, ordinary
	// statements would be slow on a busy machine. It is below lockTimeout, so that a statement that waits for a lock is slow.
	slowAfter = 40 * time.Millisecond
)

// pool decides which connection a statement gets. Any goroutine may call its methods.
//
// PostgreSQL keeps plans for each connection. Those of one outbox take about a megabyte, and ten times as long to make as to run. In an
// ordinary pool, each connection would soon have the plans of each outbox. So if there are many outboxes, each has a home: the only
// connection on which its statements are prepared.
//
// A statement waits for its home, but not behind a slow one. Then it takes any free connection, and is planned there for this one time.
// A connection that becomes free serves the statements whose home it is before those of other homes. Otherwise, under full load, most
// statements would run away from home, and planning them would add to the load. Statements without a home come before both.
type pool struct {
	slots []*slot // the spare ones come first

	mu      sync.Mutex
	homes   map[string]*slot // by schema
	waiters []*waiter        // in the order of their arrival
}

// slot is the place of one connection.
type slot struct {
	conn    *pgxpool.Pool // has at most one connection, which it opens when needed, and closes if it is broken or idle for long
	takenAt time.Time     // zero while the slot is free; pool.mu guards it
}

// isSlow reports whether a slow statement has the slot. The caller holds pool.mu.
func (s *slot) isSlow() bool { return !s.takenAt.IsZero() && time.Since(s.takenAt) >= slowAfter }

func (s *slot) isConnected() bool { return s.conn.Stat().TotalConns() > 0 }

// wish says which slot a statement wants. With the zero value any will do.
type wish struct {
	home        *slot // the one that it prefers
	isConnected bool  // whether it needs one that is connected, because the server allows no further connection
}

// waiter is a statement that waits for a slot.
type waiter struct {
	wish
	got chan *slot
}

// newPool returns a pool of config.MaxConns connections, without opening any.
func newPool(ctx context.Context, config *pgxpool.Config) (*pool, error) {
	p := &pool{homes: map[string]*slot{}}
	for range config.MaxConns {
		single := config.Copy()
		single.MaxConns = 1
		conn, err := pgxpool.NewWithConfig(ctx, single)
		if err != nil {
			p.close()
			return nil, err
		}
		p.slots = append(p.slots, &slot{conn: conn})
	}
	return p, nil
}

// home returns the home of the outbox in a schema, or nil while the pool has been asked about only a few outboxes.
func (p *pool) home(schema string) *slot {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.homes[schema] == nil {
		candidates := p.slots[spareSlots:]
		p.homes[schema] = candidates[len(p.homes)%len(candidates)]
	}
	if len(p.homes) <= fewOutboxes {
		return nil
	}
	return p.homes[schema]
}

// take waits for a slot, which the caller has to release. It fails only if ctx is done.
func (p *pool) take(ctx context.Context, wanted wish) (*slot, error) {
	w := &waiter{wish: wanted, got: make(chan *slot, 1)}
	p.mu.Lock()
	p.waiters = append(p.waiters, w)
	for {
		p.assignFreeSlots()
		var homeMayBeSlow <-chan time.Time
		if w.home != nil && len(w.got) == 0 {
			homeMayBeSlow = time.After(slowAfter - time.Since(w.home.takenAt)%slowAfter)
		}
		p.mu.Unlock()

		select {
		case s := <-w.got:
			return s, nil
		case <-homeMayBeSlow:
			p.mu.Lock()
		case <-ctx.Done():
			p.leave(w)
			return nil, ctx.Err()
		}
	}
}

// leave ends the wait of w. If w has just got a slot, leave releases it.
func (p *pool) leave(w *waiter) {
	p.mu.Lock()
	p.waiters = slices.DeleteFunc(p.waiters, func(other *waiter) bool { return other == w })
	p.mu.Unlock()
	if len(w.got) > 0 {
		p.release(<-w.got)
	}
}

// release frees a slot that take has returned, after the caller has released its connection.
func (p *pool) release(s *slot) {
	// If a statement has timed out, pgx may still be opening or closing the connection. That can take seconds if the server is silent. The
	// slot stays taken meanwhile, so that the next statement gets another one.
	if stat := s.conn.Stat(); stat.TotalConns() > stat.IdleConns() {
		time.AfterFunc(slowAfter, func() { p.release(s) })
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s.takenAt = time.Time{}
	p.assignFreeSlots()
}

// assignFreeSlots gives each free slot to a waiter, if one takes it. It begins with the first slot, so that the last ones stay idle and close
// their connections if they are not needed. The caller holds p.mu.
func (p *pool) assignFreeSlots() {
	for _, s := range p.slots {
		if !s.takenAt.IsZero() {
			continue
		}
		if i := p.nextWaiter(s); i >= 0 {
			s.takenAt = time.Now()
			p.waiters[i].got <- s
			p.waiters = slices.Delete(p.waiters, i, i+1)
		}
	}
}

// nextWaiter returns the index of the waiter that gets the free slot s, or -1. The caller holds p.mu.
func (p *pool) nextWaiter(s *slot) int {
	// Statements without a home connection come first. They include heartbeats, which must not be late, and the listener's check for
	// commits, which wakes all outboxes.
	if i := slices.IndexFunc(p.waiters, func(w *waiter) bool { return w.home == nil && (!w.isConnected || s.isConnected()) }); i >= 0 {
		return i
	}
	if i := slices.IndexFunc(p.waiters, func(w *waiter) bool { return w.home == s }); i >= 0 {
		return i
	}
	return slices.IndexFunc(p.waiters, func(w *waiter) bool { return w.home != nil && w.home.isSlow() })
}

// hasConnection reports whether any slot is connected.
func (p *pool) hasConnection() bool { return slices.ContainsFunc(p.slots, (*slot).isConnected) }

// reset replaces all connections. Those in use are closed when their statements have ended.
func (p *pool) reset() {
	for _, s := range p.slots {
		s.conn.Reset()
	}
}

// close closes all connections, within closeTimeout.
func (p *pool) close() {
	var closing sync.WaitGroup
	for _, s := range p.slots {
		closing.Go(func() { ClosePool(s.conn) })
	}
	closing.Wait()
}
