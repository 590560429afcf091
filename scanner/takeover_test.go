package scanner

import (
	"sync"
	"testing"

	"github.com/outbox-relay/outbox-relay/event"
)

// connectedScanner returns a Scanner that holds its presence lock.
func (t *table) connectedScanner() *Scanner {
	t.tb.Helper()
	s := t.scanner(defaults())
	if err := s.CheckSchema(t.tb.Context()); err != nil {
		t.tb.Fatal(err)
	}
	return s
}

// The event is at its last attempt, so a death of its relay would make it DEAD.
func TestTakeoverAfterAllConnectionsWereCutCostsNoAttempt(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	late, other := table.connectedScanner(), table.connectedScanner()
	table.insert(1, "attempts", "19", "lease_expiries", "1")
	table.claimNew(late, plenty)
	table.claimNew(other, plenty)
	table.exec(`select pg_terminate_backend(pid, 60000) from pg_locks join pg_stat_activity using (pid)
		where locktype = 'advisory' and datname = current_database()`)
	var result Takeover
	table.eventually("it is taken over", func() bool {
		result, _ = other.TakeOver(t.Context(), false) // the first call fails
		return len(result.Events) > 0
	})
	if e := result.Events[0]; e.Status != event.Pending || e.Attempts != 19 {
		t.Errorf("taken over as %+v", e)
	}
}

func TestTakeoverLeavesEventsInFlightAlone(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.connectedScanner()
	var checks sync.WaitGroup
	defer checks.Wait()
	done := make(chan struct{})
	defer close(done)
	checks.Go(func() {
		for {
			select {
			case <-done:
				return
			default:
			}
			if result, err := s.TakeOver(t.Context(), false); err != nil || len(result.Events) > 0 {
				t.Errorf("taken over: %+v, error: %v", result.Events, err)
				return
			}
		}
	})
	for range 100 {
		table.insert(5)
		claim, _ := table.claimNew(s, plenty)
		table.mark(s, claim, event.Mark{Status: event.Published})
	}
	if _, state := table.claimNew(s, plenty); state.MayHaveClaims || len(s.inFlight.claimIDs) > 0 {
		t.Errorf("after the last mark: %+v, and %d events in flight", state, len(s.inFlight.claimIDs))
	}
}

func TestTakeoverFailsWhileTheDatabaseIsReadOnly(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	table.exec("alter database " + one[string](table, "select quote_ident(current_database())") + " set default_transaction_read_only = on")
	if _, err := table.connectedScanner().TakeOver(t.Context(), true); err == nil {
		t.Error("no error")
	}
}

func TestTakeoverAfterAReadOnlyOutageCostsNoAttempt(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	stopped, survivor := table.connectedScanner(), table.connectedScanner()
	table.insert(1, "attempts", "19", "lease_expiries", "1")
	table.claimNew(stopped, plenty)
	table.claimNew(survivor, plenty)
	listener, err := survivor.db.pool.Acquire(t.Context()) // keeps the presence lock during the outage
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Release()
	alter := "alter database " + one[string](table, "select quote_ident(current_database())")
	table.exec(alter + " set default_transaction_read_only = on")
	survivor.db.pool.Reset()
	if _, err := survivor.TakeOver(t.Context(), false); err == nil {
		t.Fatal("the database is not read-only")
	}
	stopped.db.pool.Close()
	table.exec(alter + " reset default_transaction_read_only")
	var result Takeover
	table.eventually("it is taken over", func() bool {
		result, _ = survivor.TakeOver(t.Context(), false)
		return len(result.Events) > 0
	})
	if e := result.Events[0]; e.Status != event.Pending || e.Attempts != 19 {
		t.Errorf("taken over as %+v", e)
	}
}
