package scanner

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// After an attempt to connect has failed, the pool makes only one attempt in each of these intervals until one
// succeeds. Each attempt makes PostgreSQL start a process, so their number must not grow with that of the statements.
const (
	// reconnectInterval applies while the pool has no connection. Statements fail meanwhile, with the last error.
	reconnectInterval = 200 * time.Millisecond
	// growInterval applies while the pool has some connections, as with a connection limit. Statements share these.
	growInterval = time.Second
)

// acquire takes a slot and its connection, and connects if necessary. If that fails, it waits for one of the open
// connections, if there are any. Unless it returns an error, the caller has to release both.
func (p *pool) acquire(ctx context.Context, request slotRequest) (*slot, *pgxpool.Conn, error) {
	for {
		s, err := p.take(ctx, request)
		if err != nil {
			return nil, nil, err
		}
		wasConnected := s.isConnected()
		conn, err := s.conn.Acquire(ctx)
		if (err != nil || !wasConnected) && ctx.Err() == nil {
			p.recordAttempt(err)
		}
		if err == nil {
			return s, conn, nil
		}
		p.release(s)
		if ctx.Err() != nil || !slices.ContainsFunc(p.slots, (*slot).isConnected) {
			return nil, nil, err
		}
	}
}

// recordAttempt records the result of an attempt to connect.
func (p *pool) recordAttempt(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.connectErr, p.attemptedAt = err, time.Now()
}

// slotsAfterFailure returns the slots that statements may use after a failed attempt to connect, and begins the next
// attempt if it is due. While there are connections, statements use only those. Otherwise a statement makes the
// attempt. The caller holds p.mu.
func (p *pool) slotsAfterFailure(now time.Time) []*slot {
	connected := slices.DeleteFunc(slices.Clone(p.slots), func(s *slot) bool { return !s.isConnected() })
	switch sinceAttempt := now.Sub(p.attemptedAt); {
	case len(connected) == 0 && sinceAttempt >= reconnectInterval:
		p.attemptedAt = now
		return p.slots
	case sinceAttempt >= growInterval:
		p.attemptedAt = now
		p.connectInBackground()
	}
	return connected
}

// connectInBackground tries to open one more connection, unless an earlier attempt is still running. No statement waits
// for that, because it will probably fail, and may take long. The caller holds p.mu.
func (p *pool) connectInBackground() {
	i := slices.IndexFunc(p.slots, func(s *slot) bool { return !s.isTaken() && !s.isConnected() })
	if i < 0 || p.cancelAttempt != nil || p.isClosed {
		return
	}
	s := p.slots[i]
	s.takenAt = time.Now()
	ctx, cancel := context.WithCancel(context.Background())
	p.cancelAttempt = cancel
	p.connecting.Go(func() {
		defer cancel()
		err := s.conn.AcquireFunc(ctx, func(*pgxpool.Conn) error { return nil })
		p.mu.Lock()
		defer p.mu.Unlock()
		p.cancelAttempt = nil
		if p.connectErr != nil { // otherwise another attempt has succeeded meanwhile
			p.connectErr, p.attemptedAt = err, time.Now()
		}
		p.freeWhenIdle(s)
	})
}

// failWaiters ends all waits with the error of the last attempt to connect. The caller holds p.mu.
func (p *pool) failWaiters() {
	for _, queue := range p.queues {
		for _, w := range queue {
			w.err = p.connectErr
			w.got <- nil
		}
	}
	clear(p.queues)
}

func (s *slot) isConnected() bool {
	stat := s.conn.Stat()
	return stat.TotalConns() > stat.ConstructingConns()
}
