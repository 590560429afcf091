package scanner

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestLockedOutboxStaysInItsPartOfThePool(t *testing.T) {
	t.Parallel()
	db := newTable(t)
	s, locker := db.scannerWith(DatabaseOptions{ManyOutboxes: true}, defaults()), db.connect()
	if _, err := locker.Exec(t.Context(), "begin; lock outbox.events in share mode"); err != nil { // as CREATE INDEX does
		t.Fatal(err)
	}
	db.eventually("a claim finds the table locked", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 10*sharedLockTimeout)
		defer cancel()
		_, _, err := s.ClaimNew(ctx, false, plenty)
		return errors.Is(err, errTableLocked)
	})
	if err := s.CheckSchema(t.Context()); err != nil || !s.usage.isLocked.Load() {
		t.Errorf("a statement that needs no lock has ended the limit, or has failed: %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), sharedLockTimeout)
	defer cancel()
	if err := s.Use(ctx, func(*pgx.Conn) error { return nil }); !errors.Is(err, errTableLocked) {
		t.Errorf("a statement whose timeout would close the connection returns %v", err)
	}
	if _, err := locker.Exec(t.Context(), "rollback"); err != nil {
		t.Fatal(err)
	}
	if db.claimNew(s, plenty); s.usage.isLocked.Load() {
		t.Error("the outbox still counts as locked after a claim")
	}
}

func TestLockedRowDoesNotWaitForLockedOutboxes(t *testing.T) {
	t.Parallel()
	db := newTable(t)
	s := db.scannerWith(DatabaseOptions{ManyOutboxes: true}, defaults())
	db.insert(2)
	claim, _ := db.claimNew(s, plenty)
	for range cap(s.db.sharing.lockedConns) {
		s.db.sharing.lockedConns <- struct{}{}
	}
	if _, err := db.connect().Exec(t.Context(), "begin; select from outbox.events limit 1 for update"); err != nil {
		t.Fatal(err)
	}
	if unmarked := db.mark(s, claim, event.Mark{Status: event.Published}); unmarked != 1 {
		t.Errorf("%d events were not marked, want only the locked one", unmarked)
	}
}

func TestOutboxKeepsItsConnectionUnlessThatIsOccupiedOrLost(t *testing.T) {
	t.Parallel()
	s := newTable(t).scannerWith(DatabaseOptions{ManyOutboxes: true}, defaults())
	sessionDuring := func(meanwhile func()) (pid uint32) {
		if err := s.Use(t.Context(), func(conn *pgx.Conn) error { pid = conn.PgConn().PID(); meanwhile(); return nil }); err != nil {
			t.Fatal(err)
		}
		return pid
	}
	session := func() uint32 { return sessionDuring(func() {}) }
	var other uint32
	pinned := sessionDuring(func() { other = session() })
	s.usage.hasBacklog.Store(true)
	withBacklog := session()
	s.usage.hasBacklog.Store(false)
	if later := session(); later != pinned || other == pinned || withBacklog == pinned {
		t.Errorf("the sessions were %d at first, %d meanwhile, %d with a backlog, and %d later", pinned, other, withBacklog, later)
	}
	if s.db.resetPool(); session() == pinned {
		t.Error("the connection is still used after a reset")
	}
}
