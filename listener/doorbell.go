package listener

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/sql"
)

// setDoorbellLocks takes the doorbell locks of the outboxes that have fallen asleep, and releases the others. It runs on the goroutine that
// LISTENs.
func (l *Listener) setDoorbellLocks(ctx context.Context, conn *pgx.Conn, s *session) error {
	take, release := l.beginLockChange(s)
	if len(take)+len(release) == 0 {
		return nil
	}
	var taken []int64
	if err := conn.QueryRow(ctx, sql.ForDatabase().SetDoorbells, pgx.StrictNamedArgs{"take": take, "release": release}).Scan(&taken, nil); err != nil {
		return fmt.Errorf("changing the locks that make writers notify: %w", err)
	}
	// Transactions with a lower id than this may have inserted events without a notification. The xmax of a snapshot can't be used instead of
	// a new id, because transactions that are open already may have higher ids.
	var xid uint64
	if len(taken) > 0 {
		if err := conn.QueryRow(ctx, "select pg_current_xact_id()").Scan(&xid); err != nil {
			return fmt.Errorf("getting a transaction id: %w", err)
		}
	}
	if len(taken) < len(take) {
		l.lockRetry.Reset(l.lockBackOff.NextBackOff())
	} else {
		l.lockBackOff.Reset()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range taken {
		s.doorbells[key] = xid
	}
	for _, sub := range l.subscriptions {
		if slices.Contains(taken, sub.lockKey) || slices.Contains(release, sub.lockKey) {
			signal(sub.lockChanged)
		}
	}
	return nil
}

// beginLockChange returns the keys of the locks to take and to release. The latter count as released from now on.
func (l *Listener) beginLockChange(s *session) (take, release []int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	wanted := make(map[int64]bool, len(l.subscriptions))
	for _, sub := range l.subscriptions {
		wanted[sub.lockKey] = sub.wantsLock
		if _, isHeld := s.doorbells[sub.lockKey]; sub.wantsLock && !isHeld {
			take = append(take, sub.lockKey)
		}
	}
	for key := range s.doorbells {
		if !wanted[key] {
			delete(s.doorbells, key)
			release = append(release, key)
		}
	}
	return take, release
}
