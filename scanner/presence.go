package scanner

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/sql"
)

// presence is the state of the presence lock: a shared advisory lock that each direct session of a relay holds. PostgreSQL releases it when
// the last of them ends, and so other relays see that this one has died. Any goroutine may use it.
type presence struct {
	number        int32                     // positive and random; names the relay in its lock and in its claims
	wasLocked     atomic.Bool               // whether a session has ever taken the lock
	lockedAt      atomic.Pointer[time.Time] // when a session last took the lock; nil if no session holds it, as far as is known
	reconnectedAt atomic.Pointer[time.Time] // when a session last took the lock after it was lost; nil if never
	readOnlyAt    atomic.Pointer[time.Time] // when the database was last found read-only, by the relay's clock; nil if never
}

// claimedBy returns the value for the column claimed_by. It is negative without the lock, so that other relays wait for the lease.
func (p *presence) claimedBy() int32 {
	if p.lockedAt.Load() == nil {
		return -p.number
	}
	return p.number
}

// LockPresence shows other relays that this one is alive, for as long as conn is open. conn must not lead to a pooler in transaction mode.
// The Database calls it for the direct connections of its own pool.
func (d *Database) LockPresence(ctx context.Context, conn *pgx.Conn) error {
	var now time.Time
	var wasAbsent bool
	p := &d.presence
	wasLocked := p.wasLocked.Load()
	err := conn.QueryRow(ctx, sql.ForDatabase().LockPresence, pgx.QueryExecModeCacheDescribe, namedArgs{"relay_number": p.number}).Scan(&now, &wasAbsent, nil)
	if err != nil {
		return fmt.Errorf("taking the lock that shows that this relay is alive: %w", err)
	}
	if wasLocked && wasAbsent {
		p.reconnectedAt.Store(&now)
		d.epoch.Add(1) // behind a pooler this may be the only sign of a fail-over
	}
	p.wasLocked.Store(true)
	p.lockedAt.Store(&now)
	return nil
}
