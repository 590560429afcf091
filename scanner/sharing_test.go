package scanner

import (
	"context"
	"errors"
	"sync"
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

func TestOutboxesInTroubleLeaveASpareConnection(t *testing.T) {
	t.Parallel()
	db := newTable(t)
	d := db.scannerWith(DatabaseOptions{ManyOutboxes: true}, defaults()).db
	var statements sync.WaitGroup
	defer statements.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	hang := func(*pgx.Conn) error { <-ctx.Done(); return nil }
	for i := range d.sharing.pins.conns {
		statements.Go(func() { _ = d.usePinned(ctx, &d.sharing.pins.conns[i], hang) })
	}
	for i := range 2 * MinConns {
		s, err := New(d, defaults())
		if err != nil {
			t.Fatal(err)
		}
		s.usage.isLocked.Store(i%2 == 0)
		s.usage.hasBacklog.Store(i%2 == 1)
		statements.Go(func() { _ = s.Use(ctx, hang) })
	}
	db.eventually("the statements have their connections", func() bool { return d.pool.Stat().AcquiredConns() >= MinConns-1 })
	healthyCtx, stop := context.WithTimeout(ctx, statementTimeout)
	defer stop()
	if err := d.Use(healthyCtx, func(conn *pgx.Conn) error { return conn.Ping(healthyCtx) }); err != nil {
		t.Error(err)
	}
}

func TestOutboxNoLongerCountsAsLockedOnceItsStatementSucceeds(t *testing.T) {
	t.Parallel()
	db := newTable(t)
	s, locker := db.scannerWith(DatabaseOptions{ManyOutboxes: true}, defaults()), db.connect()
	if _, err := locker.Exec(t.Context(), "begin; lock outbox.events"); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() {
		_, err := exec(t.Context(), s.query, "table outbox.events", nil)
		done <- err
	}()
	db.eventually("the statement finds the table locked", s.usage.isLocked.Load)
	if err := errors.Join(locker.Close(t.Context()), <-done); err != nil || s.usage.isLocked.Load() {
		t.Errorf("the outbox still counts as locked, or the statement has failed: %v", err)
	}
}

//test:slow waits for the timeout of a statement
func TestSharedPoolIsResetByALostConnectionButNotByASlowStatement(t *testing.T) {
	t.Parallel()
	s := newTable(t).scannerWith(DatabaseOptions{ManyOutboxes: true}, defaults())
	ctx, cancel := context.WithTimeout(t.Context(), statementTimeout)
	defer cancel()
	if _, err := exec(ctx, s.query, "select pg_sleep(60)", nil); err == nil || s.db.resets.Load() != 0 {
		t.Errorf("%d resets after a slow statement, which returned %v", s.db.resets.Load(), err)
	}
	err := s.Use(t.Context(), func(conn *pgx.Conn) error {
		_, err := conn.Exec(t.Context(), "select pg_terminate_backend(pg_backend_pid()), pg_sleep(60)")
		return err
	})
	if s.db.resets.Load() != 1 {
		t.Errorf("%d resets after a lost connection, which returned %v", s.db.resets.Load(), err)
	}
}

func TestOutboxesThatComeAndGoNeedNoMoreConnections(t *testing.T) {
	p := newPins(4, 0)
	first := p.assign()
	for i := range 10 * outboxesPerPin {
		c := p.assign()
		if c != first {
			t.Fatalf("outbox %d has got another connection", i)
		}
		p.unassign(c)
	}
	for p.outboxes < 8*outboxesPerPin {
		p.assign()
	}
	for i := range p.conns {
		if n := p.conns[i].outboxes; n != 2*outboxesPerPin {
			t.Errorf("connection %d has %d outboxes", i, n)
		}
	}
}
