package dispatch

import (
	"sync"
	"time"
)

// takeoverGuard decides whether the relay may take over events whose lease has expired. Usually an expired lease means that its relay has
// died. But while the database is down or read-only, living relays can't renew their leases either. So after an outage takeoverGuard
// forbids takeovers for half of the lease. In that time each living relay renews its leases, because it does so every quarter of the lease.
// The same happens if only this relay could not reach the database, because a relay does not know whether the others could. Any goroutine
// may call the methods.
type takeoverGuard struct {
	lease time.Duration

	mu          sync.Mutex
	lastWriteAt time.Time // time of the last successful write; zero if there was none yet
	recoveredAt time.Time // time of the first successful write after the last outage; zero if there was no outage
}

// recordWrite records that the database has accepted a write. A successful read is not enough, because a read-only database answers, too.
func (g *takeoverGuard) recordWrite() {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	if g.isDownAt(now) {
		g.recoveredAt = now
	}
	g.lastWriteAt = now
}

// isDownAt reports whether the last successful write was more than half a lease before now. After such an outage the leases of living
// relays may have expired: a relay may have renewed its lease a quarter of the lease before the outage, and renews it again up to a quarter
// after the outage.
func (g *takeoverGuard) isDownAt(now time.Time) bool {
	return !g.lastWriteAt.IsZero() && now.Sub(g.lastWriteAt) > g.lease/2
}

// isAllowed reports whether the relay may take over events now. It returns false during an outage and for half a lease afterwards, because
// then an expired lease does not mean that its relay has died.
func (g *takeoverGuard) isAllowed() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	return !g.isDownAt(now) && now.Sub(g.recoveredAt) >= g.lease/2
}
