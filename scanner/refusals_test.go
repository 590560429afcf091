package scanner

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
)

// refuse adds a trigger that raises an error for some changes of events. It returns a function that drops the trigger.
func (t *table) refuse(operation, when string) (drop func()) {
	t.tb.Helper()
	t.exec(fmt.Sprintf(`create function refuse() returns trigger language plpgsql as $$ begin
		if %s then raise 'no'; end if; return null; end $$;
		create trigger refuse after %s on outbox.events for each row execute function refuse()`, when, operation))
	return func() { t.exec("drop trigger refuse on outbox.events") }
}

// statuses returns the number of events by status, as in "2 FAILED, 1 PUBLISHED".
func (t *table) statuses() string {
	t.tb.Helper()
	return one[string](t, `select coalesce(string_agg(n || ' ' || status, ', ' order by status), 'none')
		from (select status, count(*) as n from outbox.events group by 1) s`)
}

func outcomes(claim Claim, outcome func(i int) event.Mark) []event.Mark {
	var marks []event.Mark
	for i, e := range claim.Events {
		o := outcome(i)
		o.ID, o.ClaimID = e.ID, claim.ID
		marks = append(marks, o)
	}
	return marks
}

func published(int) event.Mark { return event.Mark{Status: event.Published} }

// someFail returns an outcome for the i-th event. Every tenth fails, and only mark.sql can mark these.
func someFail(i int) event.Mark {
	if i%10 == 0 {
		return event.Mark{Status: event.Failed, Delay: time.Hour, Verdict: event.Returned, Error: "no queue"}
	}
	return published(i)
}

// If the database refuses to change some events, the others are marked, with each of the three statements. The refused ones are marked
// after the cause is gone.
func TestRefusedMarksHoldUpNoOthers(t *testing.T) {
	t.Parallel()
	const events = 2000
	for _, test := range []struct {
		name, operation, when string
		retention             time.Duration
		outcome               func(int) event.Mark
		refused               int
		meanwhile, marked     string
	}{
		{"one mark", "update", "new.status = 'PUBLISHED' and new.aggregate_id = '13'", time.Hour, published, 1, "1999 PUBLISHED, 1 PUBLISHING", "2000 PUBLISHED"},
		{"every other mark", "update", "new.status = 'PUBLISHED' and new.sequence % 2 = 0", time.Hour, published, 1000, "1000 PUBLISHED, 1000 PUBLISHING", "2000 PUBLISHED"},
		{"one mark among failures", "update", "new.status = 'PUBLISHED' and new.aggregate_id = '13'", time.Hour, someFail, 1, "200 FAILED, 1799 PUBLISHED, 1 PUBLISHING", "200 FAILED, 1800 PUBLISHED"},
		{"every failure", "update", "new.status = 'FAILED'", time.Hour, someFail, 200, "1800 PUBLISHED, 200 PUBLISHING", "200 FAILED, 1800 PUBLISHED"},
		{"one deletion", "delete", "old.aggregate_id = '13'", 0, published, 1, "1 PUBLISHED", "none"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			table := newTable(t)
			o := defaults()
			o.Retention = test.retention
			s := table.scanner(o)
			table.insert(events)
			claim, _ := table.claimNew(s, plenty)
			drop := table.refuse(test.operation, test.when)
			var left map[uuid.UUID]error
			table.eventually("the others are written back", func() bool {
				var err error
				left, err = s.Mark(t.Context(), outcomes(claim, test.outcome))
				return err == nil
			})
			if len(left) != test.refused {
				t.Errorf("%d left, want %d", len(left), test.refused)
			}
			if got := table.statuses(); got != test.meanwhile {
				t.Errorf("meanwhile %s, want %s", got, test.meanwhile)
			}
			if n, every := s.CountRefused(); n != test.refused || every != nil {
				t.Errorf("%d refused, %v", n, every)
			}
			drop()
			table.eventually("the cause is gone", func() bool {
				if _, err := s.MarkRefused(t.Context()); err != nil {
					t.Error(err)
				}
				return table.statuses() == test.marked
			})
			if n, _ := s.CountRefused(); n != 0 {
				t.Errorf("%d still refused", n)
			}
		})
	}
}

// If a function is missing that is only needed for failed events, PUBLISHED events are marked nevertheless.
func TestMissingGrantHoldsUpOnlyWhatNeedsIt(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(100)
	claim, _ := table.claimNew(s, plenty)
	table.exec("alter function outbox.extend_timeline rename to hidden")
	left, err := s.Mark(t.Context(), outcomes(claim, someFail))
	if got := table.statuses(); err != nil || len(left) != 10 || got != "90 PUBLISHED, 10 PUBLISHING" {
		t.Errorf("%d left, %v, %s", len(left), err, got)
	}
	table.exec("alter function outbox.hidden rename to extend_timeline")
	table.eventually("the grant is there", func() bool {
		_, _ = s.MarkRefused(t.Context())
		return table.statuses() == "10 FAILED, 90 PUBLISHED"
	})
}

// If another session locks an event, only this event waits.
func TestLockedEventHoldsUpNoOthers(t *testing.T) {
	t.Parallel()
	for name, outcome := range map[string]func(int) event.Mark{"published": published, "some fail": someFail} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			table := newTable(t)
			o := defaults()
			o.Retention = time.Microsecond
			s := table.scanner(o)
			table.insert(1000)
			claim, _ := table.claimNew(s, plenty)
			forgotten, err := table.pool.Begin(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = forgotten.Rollback(context.Background()) }()
			if _, err := forgotten.Exec(t.Context(), "select from outbox.events where sequence in (12, 345) for update"); err != nil {
				t.Fatal(err)
			}
			left, err := s.Mark(t.Context(), outcomes(claim, outcome))
			if err != nil || len(left) != 2 {
				t.Errorf("%d left, %v", len(left), err)
			}
			if n := one[int](table, "select count(*) from outbox.events where status = 'PUBLISHING'"); n != 2 {
				t.Errorf("%d not written back", n)
			}
			// Pruning does not wait for the lock, either.
			if _, err := forgotten.Exec(t.Context(), "select from outbox.events where status = 'PUBLISHED' limit 1 for update"); err != nil {
				t.Fatal(err)
			}
			if _, _, err := s.Prune(t.Context()); err != nil {
				t.Error(err)
			}
			if n := one[int](table, "select count(*) from outbox.events where status = 'PUBLISHED'"); n != 1 {
				t.Errorf("%d PUBLISHED left, want the locked one", n)
			}
			if err := forgotten.Rollback(t.Context()); err != nil {
				t.Fatal(err)
			}
			table.eventually("the lock is gone", func() bool {
				_, _ = s.MarkRefused(t.Context())
				return one[int](table, "select count(*) from outbox.events where status = 'PUBLISHING'") == 0
			})
		})
	}
}

// If the database refuses to claim some events, new or due ones, the others are claimed.
func TestRefusedClaimsHoldUpNoOthers(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name, when string
		refused    int
	}{
		{"one", "new.status = 'PUBLISHING' and new.aggregate_id = '13'", 1},
		{"every other", "new.status = 'PUBLISHING' and new.sequence % 2 = 0", 600},
	} {
		for _, due := range []bool{false, true} {
			t.Run(fmt.Sprint(test.name, ", due ", due), func(t *testing.T) {
				t.Parallel()
				table := newTable(t)
				s := table.scanner(defaults())
				drop := table.refuse("update", test.when)
				const events = 1200
				if due {
					table.insertDue(events)
				} else {
					table.insert(events)
				}
				claimed := 0
				claim := func(fromStart bool) {
					var claim Claim
					var err error
					if due {
						claim, _, err = s.ClaimDue(t.Context(), TimeLane, false, Limit{Events: 500, Bytes: plenty.Bytes})
					}
					if !due || fromStart {
						claim, _, err = s.ClaimNew(t.Context(), fromStart, Limit{Events: 500, Bytes: plenty.Bytes})
					}
					if err != nil {
						t.Log(err)
					}
					claimed += len(claim.Events)
				}
				table.eventually("all others are claimed", func() bool {
					claim(false)
					return claimed == events-test.refused
				})
				if n, every := s.CountRefused(); n != test.refused || every != nil {
					t.Errorf("%d refused, %v", n, every)
				}
				drop()
				table.eventually("the refused ones are claimed", func() bool {
					claim(true)
					return claimed == events
				})
				if n, _ := s.CountRefused(); n != 0 {
					t.Errorf("%d still refused", n)
				}
			})
		}
	}
}

// If the database refuses every event, the events are not the cause.
func TestEveryEventRefusedIsNoEventsFault(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(50)
	drop := table.refuse("update", "true")
	for range 3 {
		if claim, _, err := s.ClaimNew(t.Context(), false, plenty); err != nil || len(claim.Events) > 0 {
			t.Fatalf("claimed %d, %v", len(claim.Events), err)
		}
	}
	if _, every := s.CountRefused(); every == nil {
		t.Error("every event is refused, and no error tells it")
	}
	drop()
	table.eventually("they are claimed", func() bool {
		claim, _, err := s.ClaimNew(t.Context(), true, plenty)
		if err != nil {
			t.Fatal(err)
		}
		return len(claim.Events) > 0
	})
	if _, every := s.CountRefused(); every != nil {
		t.Error(every)
	}
}

// If the database refuses to take over some events of a dead relay, the others are taken over.
func TestRefusedTakeoverHoldsUpNoOthers(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := defaults()
	o.Lease = time.Millisecond
	s := table.scanner(o)
	table.insert(300)
	table.claimNew(s, plenty)
	drop := table.refuse("update", "new.status = 'FAILED' and new.sequence % 100 = 0")
	taken := 0
	take := func() bool {
		taken += len(table.expireLeases(s))
		return taken == 297
	}
	table.eventually("the others are taken over", take)
	if n, _ := s.CountRefused(); n != 3 {
		t.Errorf("%d refused, want 3", n)
	}
	drop()
	table.eventually("the cause is gone", func() bool {
		take()
		return taken == 300
	})
	if n, _ := s.CountRefused(); n != 0 {
		t.Errorf("%d still refused", n)
	}
}

// Events that can't be deleted, because rows of another table refer to them, do not prevent pruning.
func TestReferencedEventsHoldUpNoPruning(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := defaults()
	o.Retention = time.Microsecond
	s := table.scanner(o)
	table.insert(1000)
	claim, _ := table.claimNew(s, plenty)
	table.mark(s, claim, event.Mark{Status: event.Published})
	table.exec("create table invoices (event uuid references outbox.events); insert into invoices select id from outbox.events where sequence % 100 = 0")
	pruned, _, err := s.Prune(t.Context())
	if err != nil || pruned.Deleted != 990 || pruned.Refused != 10 || pruned.RefusalError == nil {
		t.Errorf("%+v, %v; want 990 deleted and 10 refused", pruned, err)
	}
	all, err := PruneAll(t.Context(), table.connect(), "outbox", 0)
	if err != nil || all.Deleted != 0 || all.Refused != 10 {
		t.Errorf("%+v, %v; want 10 refused", all, err)
	}
}

// created_at may be in the future, because a writer's clock or time zone was wrong.
func TestEventFromTheFutureComesBackInTime(t *testing.T) {
	t.Parallel()
	for _, created := range []string{"'infinity'", "now() + interval '1 hour'"} {
		t.Run(created, func(t *testing.T) {
			t.Parallel()
			table := newTable(t)
			s := table.scanner(defaults())
			table.insert(1, "created_at", created)
			claim, _ := table.claimNew(s, plenty)
			table.mark(s, claim, event.Mark{Status: event.Failed, Delay: time.Millisecond, Error: "no queue"})
			table.eventually("it is due", func() bool {
				claim = table.claimDue(s, false)
				return len(claim.Events) == 1
			})
			if lost := table.mark(s, claim, event.Mark{Status: event.Dead, Error: "no"}); lost != 0 {
				t.Error("lost")
			}
			table.insert(1, "created_at", created)
			table.exec("select outbox.redeliver(array_agg(id), 'test') from outbox.events where status = 'DEAD'")
			if due := table.claimDue(s, false); len(due.Events) != 1 {
				t.Errorf("%d due after a redelivery", len(due.Events))
			}
			table.exec("select outbox.discard(array_agg(id), 'test') from outbox.events where status = 'PENDING'")
			if n := one[int](table, "select count(*) from outbox.events where status = 'DISCARDED' and waits_for = 'nothing'"); n != 1 {
				t.Error("a discarded event is looked for among the fresh ones")
			}

			table.insert(2, "created_at", created, "ordering_key", "'key'")
			claim, _ = table.claimNew(s, Limit{Events: 1, Bytes: 1})
			table.claimNew(s, plenty)
			table.mark(s, claim, event.Mark{Status: event.Published})
			table.release(s, "key")
			if due := table.claimDue(s, false); len(due.Events) != 1 {
				t.Errorf("%d due after the earlier one with the same key", len(due.Events))
			}

			o := defaults()
			o.Lease = time.Millisecond
			dying := table.scanner(o)
			table.insert(1, "created_at", created)
			table.claimNew(dying, plenty)
			table.eventually("it is taken over", func() bool { return len(table.expireLeases(dying)) > 0 })
			table.eventually("it is due after its relay died", func() bool { return len(table.claimDue(s, false).Events) > 0 })
		})
	}
}
