package scanner

import (
	"context"
	"fmt"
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
	// awayPenalty is how much longer a statement must have waited to get a slot before those whose home that is. Without
	// it, most statements would run away from home under full load, and planning them would add to the load.
	awayPenalty = time.Second
)

// pool decides which connection a statement gets. Any goroutine may call its methods.
//
// PostgreSQL keeps plans for each connection. Those of one outbox take about a megabyte, and ten times as long to make as to run. In an
// ordinary pool, each connection would soon have the plans of each outbox. So if there are many outboxes, each has a home: the only
// connection on which its statements are prepared.
//
// A statement waits for its home, but not behind a slow one. Then it takes any free connection, and is planned there
// for this one time. If several statements could run, their kinds alternate (see [shares]), and within a kind the
// one that has waited longest goes first.
type pool struct {
	slots      []*slot        // the spare ones come first
	connecting sync.WaitGroup // the goroutine of connectInBackground

	mu      sync.Mutex
	homes   map[string]*slot          // by schema
	queues  map[slotRequest][]*waiter // the waiters in the order of their arrival; no queue is empty
	used    [numKinds]int             // the number of slots that each kind is using
	recheck *time.Timer               // calls assignFreeSlots when a statement may have become slow

	connectErr    error              // the error of the last attempt to connect; nil if that has succeeded
	attemptedAt   time.Time          // when an attempt to connect has last begun or failed; valid while connectErr is set
	cancelAttempt context.CancelFunc // ends the attempt of connectInBackground; nil if none is running
	isClosed      bool
}

// slot is the place of one connection.
type slot struct {
	conn *pgxpool.Pool // has at most one connection, which it opens when needed, and closes if it is broken or idle for long

	// pool.mu guards these fields.
	takenAt  time.Time           // zero while the slot is free
	takenBy  kind                // valid while the slot is taken
	servedAt [numKinds]time.Time // when each kind has last taken the slot
}

func (s *slot) isTaken() bool { return !s.takenAt.IsZero() }

// slotRequest describes a statement that needs a slot.
type slotRequest struct {
	kind kind
	home *slot // the slot that it prefers; nil if any will do
}

// waiter is a statement that waits for a slot.
type waiter struct {
	slotRequest
	arrivedAt time.Time
	got       chan *slot // receives nil if the server can't be reached
	err       error      // the reason, set before got receives nil
}

// newPool returns a pool of config.MaxConns connections, without opening any.
func newPool(ctx context.Context, config *pgxpool.Config) (*pool, error) {
	p := &pool{homes: map[string]*slot{}, queues: map[slotRequest][]*waiter{}}
	p.recheck = time.AfterFunc(time.Hour, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.assignFreeSlots()
	})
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

// take waits for a slot, which the caller has to release. It fails if ctx is done, or if the pool has no
// connection and may not open one now.
func (p *pool) take(ctx context.Context, request slotRequest) (*slot, error) {
	w := &waiter{slotRequest: request, arrivedAt: time.Now(), got: make(chan *slot, 1)}
	p.mu.Lock()
	p.queues[request] = append(p.queues[request], w)
	p.assignFreeSlots()
	p.mu.Unlock()
	select {
	case s := <-w.got:
		return s, w.err
	case <-ctx.Done():
		p.leave(w)
		return nil, fmt.Errorf("waiting for a free connection to PostgreSQL: %w", ctx.Err())
	}
}

// leave ends the wait of w. If w has just got a slot, leave releases it.
func (p *pool) leave(w *waiter) {
	p.mu.Lock()
	p.dequeue(w)
	p.mu.Unlock()
	if len(w.got) > 0 && w.err == nil {
		p.release(<-w.got)
	}
}

// dequeue removes w from its queue, if it is still there. The caller holds p.mu.
func (p *pool) dequeue(w *waiter) {
	p.queues[w.slotRequest] = slices.DeleteFunc(p.queues[w.slotRequest], func(other *waiter) bool { return other == w })
	if len(p.queues[w.slotRequest]) == 0 {
		delete(p.queues, w.slotRequest)
	}
}

// release frees a slot that take has returned, after the caller has released its connection.
func (p *pool) release(s *slot) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.used[s.takenBy]--
	p.freeWhenIdle(s)
}

// freeWhenIdle frees a slot that no statement uses. If a statement has timed out, pgx may still be opening or closing
// the connection. That can take seconds if the server is silent. The slot stays taken meanwhile, so that the next
// statement gets another one. The caller holds p.mu.
func (p *pool) freeWhenIdle(s *slot) {
	if stat := s.conn.Stat(); stat.TotalConns() == stat.IdleConns() {
		s.takenAt = time.Time{}
	} else {
		time.AfterFunc(slowAfter, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.freeWhenIdle(s)
		})
	}
	p.assignFreeSlots()
}

// assignFreeSlots gives free slots to the waiters that may take them. The caller holds p.mu.
func (p *pool) assignFreeSlots() {
	for len(p.queues) > 0 {
		now := time.Now()
		usable := p.slots
		if p.connectErr != nil {
			usable = p.slotsAfterFailure(now)
		}
		if len(usable) == 0 {
			p.failWaiters()
			return
		}
		next, ok := p.nextAssignment(usable, now)
		if !ok {
			p.recheck.Reset(p.timeUntilSlow(now))
			return
		}
		s, w := next.slot, next.waiter
		p.dequeue(w)
		s.takenAt, s.takenBy, s.servedAt[w.kind] = now, w.kind, now
		p.used[w.kind]++
		w.got <- s
	}
}

// nextAssignment returns the waiter that goes next, with one of the given slots. ok is false if all have to wait. The
// caller holds p.mu.
func (p *pool) nextAssignment(slots []*slot, now time.Time) (next assignment, ok bool) {
	free := slices.DeleteFunc(slices.Clone(slots), (*slot).isTaken)
	for request, queue := range p.queues {
		if !p.mayTake(request.kind, len(free)) {
			continue
		}
		a := assignment{queue[0].choose(free, now), queue[0]}
		if a.slot != nil && (!ok || a.goesBefore(next, now)) {
			next, ok = a, true
		}
	}
	return next, ok
}

// choose returns the free slot that w would take, or nil if it waits for its home. The caller holds pool.mu.
func (w *waiter) choose(free []*slot, now time.Time) *slot {
	switch {
	case slices.Contains(free, w.home):
		return w.home
	case w.home != nil && w.home.isTaken() && now.Sub(w.home.takenAt) < slowAfter:
		return nil
	}
	return free[0] // so that the last slots stay idle, and close their connections if they are not needed
}

// timeUntilSlow returns the time until another running statement is slow, but at most slowAfter. The caller holds p.mu.
func (p *pool) timeUntilSlow(now time.Time) time.Duration {
	wait := slowAfter
	for _, s := range p.slots {
		if age := now.Sub(s.takenAt); age < slowAfter {
			wait = min(wait, slowAfter-age)
		}
	}
	return wait
}

// reset replaces all connections. Those in use are closed when their statements have ended.
func (p *pool) reset() {
	for _, s := range p.slots {
		s.conn.Reset()
	}
}

// close closes all connections, within closeTimeout.
func (p *pool) close() {
	p.mu.Lock()
	p.isClosed = true
	if p.cancelAttempt != nil {
		p.cancelAttempt()
	}
	p.mu.Unlock()
	p.connecting.Wait()
	p.recheck.Stop()
	var closing sync.WaitGroup
	for _, s := range p.slots {
		closing.Go(func() { ClosePool(s.conn) })
	}
	closing.Wait()
}
