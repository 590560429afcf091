package scanner

import (
	"context"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// An event that kills its relay never gets an outcome, only leases that expire. It must become DEAD, and the events claimed with it must
// not.
func TestEventThatKillsItsRelayEndsDead(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := defaults()
	o.Lease, o.MaxAttempts = 50*time.Millisecond, 4
	s := table.scanner(o)
	table.insert(10)
	claim, _ := table.claimNew(s, plenty)
	poison := claim.Events[3].ID
	var alone bool
	for crashes := 1; ; crashes++ {
		var expired []TakenEvent
		table.eventually("the leases end", func() bool {
			expired = append(expired, table.expireLeases(s)...)
			return len(expired) == len(claim.Events)
		})
		if dead := expired[0].Status == event.Dead; dead {
			if crashes != o.MaxAttempts || !alone || expired[0].Attempts != crashes {
				t.Errorf("DEAD after %d crashes, %+v; want %d", crashes, expired, o.MaxAttempts)
			}
			break
		}
		if claim = table.claimDue(s, false); len(claim.Events) > 0 {
			if crashes > 1 {
				t.Errorf("%d events are no suspects after %d crashes", len(claim.Events), crashes)
			}
			continue // the relay crashes with these events again
		}
		for { // now each event is claimed alone, and all but the poison are published
			claim = table.claimDue(s, true)
			if alone = len(claim.Events) == 1; !alone {
				t.Fatalf("claimed %d suspects, want 1", len(claim.Events))
			}
			if claim.Events[0].ID == poison {
				break
			}
			table.mark(s, claim, event.Mark{Status: event.Published})
		}
	}
	if got := one[string](table, "select string_agg(distinct status, ' ') from outbox.events where id <> $1", poison); got != "PUBLISHED" {
		t.Errorf("the neighbours are %s", got)
	}
	if got := one[string](table, "select status from outbox.events where id = $1", poison); got != "DEAD" {
		t.Errorf("the poison is %s", got)
	}
}

func TestRenewedLeaseHolds(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insertDue(1)
	table.insert(2)
	fresh, _ := table.claimNew(s, plenty)
	var due Claim
	table.eventually("the scheduled one is due", func() bool {
		due = table.claimDue(s, false)
		return len(due.Events) == 1
	})
	table.exec(`update outbox.events set claim_expires_at = now()`)
	if err := s.RenewLeases(t.Context(), []ClaimedEvent{{due.Events[0].ID, due.ID}, {fresh.Events[0].ID, fresh.ID}}); err != nil {
		t.Fatal(err)
	}
	expired := table.expireLeases(s)
	if len(expired) != 1 || expired[0].ID != fresh.Events[1].ID {
		t.Errorf("expired: %+v", expired)
	}
	if lost := table.mark(s, due, event.Mark{Status: event.Published}); lost != 0 {
		t.Error("the scheduled event's claim was lost")
	}
	if lost := table.mark(s, fresh, event.Mark{Status: event.Published}); lost != 1 {
		t.Errorf("lost %d, want the one that expired", lost)
	}
}

// Two statements that mark events and renew their leases lock the rows in different orders. If renewing waited for locks, this could be a
// deadlock.
func TestRenewingWaitsForNobody(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(2)
	claim, _ := table.claimNew(s, plenty)
	tx, err := table.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	if _, err := tx.Exec(t.Context(), "select from outbox.events where id = $1 for update", claim.Events[0].ID.String()); err != nil {
		t.Fatal(err)
	}
	before := one[string](table, "select claim_expires_at::text from outbox.events where id = $1", claim.Events[1].ID.String())
	ctx, cancel := context.WithTimeout(t.Context(), stacktest.Timeout)
	defer cancel()
	if err := s.RenewLeases(ctx, []ClaimedEvent{{claim.Events[0].ID, claim.ID}, {claim.Events[1].ID, claim.ID}}); err != nil {
		t.Fatal(err)
	}
	if after := one[string](table, "select claim_expires_at::text from outbox.events where id = $1", claim.Events[1].ID.String()); after == before {
		t.Error("the lease of the event that is not locked was not renewed")
	}
}

// The events that a dead relay had claimed are below the frontier of the other relays.
func TestExpiredLeaseIsDueAtOnce(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := defaults()
	o.Lease = time.Millisecond
	dead, alive := table.scanner(o), table.scanner(defaults())
	table.insert(3)
	table.claimNew(dead, plenty)
	table.insert(1)
	table.claimNew(alive, plenty)
	var expired []TakenEvent
	table.eventually("the dead relay's leases end", func() bool {
		expired = append(expired, table.expireLeases(alive)...)
		return len(expired) == 3
	})
	_, look := table.claimNew(alive, plenty)
	if len(look.DueLanes) == 0 {
		t.Errorf("the next is due in %v, want now", look.NextDue)
	}
	if claim := table.claimDue(alive, false); len(claim.Events) != 3 || claim.Events[0].Attempt != 2 {
		t.Errorf("due: %+v", claim.Events)
	}
}

// A relay finds expired leases even if it has polled only once since it started, and claimed nothing.
func TestExpiredLeaseIsSeenAfterOneLook(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := defaults()
	o.Lease = time.Millisecond
	dead, alive := table.scanner(o), table.scanner(defaults())
	table.insert(3)
	table.claimNew(dead, plenty)
	table.claimNew(alive, plenty)
	var expired []TakenEvent
	table.eventually("the dead relay's leases end", func() bool {
		expired = append(expired, table.expireLeases(alive)...)
		return len(expired) == 3
	})
}
