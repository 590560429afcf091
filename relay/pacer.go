package relay

import (
	"context"
	"sync"
	"time"
)

// paceInterval is the time between the starts of two outboxes. Their scans and periodic jobs keep this distance, so they do not all need a
// connection at the same moment.
const paceInterval = 25 * time.Millisecond

// pacer lets one goroutine pass in each paceInterval. The zero value is ready to use.
type pacer struct {
	mu   sync.Mutex
	last time.Time // when the last caller may pass
}

// wait returns when it is the caller's turn, or ctx is done.
func (p *pacer) wait(ctx context.Context) {
	p.mu.Lock()
	wait := max(time.Until(p.last.Add(paceInterval)), 0)
	p.last = time.Now().Add(wait)
	p.mu.Unlock()
	select {
	case <-ctx.Done():
	case <-time.After(wait):
	}
}

// hasWaiting reports whether a goroutine waits for its turn.
func (p *pacer) hasWaiting() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Now().Before(p.last)
}
