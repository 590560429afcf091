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

// usableSlots returns the slots that statements may use. After a failed attempt to connect, these are only the
// connected ones. If the next attempt is due, forAttempt contains the others. The caller holds p.mu.
func (p *pool) usableSlots(now time.Time) (usable, forAttempt []*slot) {
	if p.connectErr == nil {
		return p.slots, nil
	}
	interval := reconnectInterval
	for _, s := range p.slots {
		if s.isConnected() {
			usable, interval = append(usable, s), growInterval
		} else {
			forAttempt = append(forAttempt, s)
		}
	}
	if now.Sub(p.attemptedAt) < interval {
		return usable, nil
	}
	return usable, forAttempt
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
