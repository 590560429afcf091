package scanner

import (
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/event"
)

// suppress adds a trigger that prevents some changes of events without an error. It returns a function that drops the trigger.
func (t *table) suppress(when string) (drop func()) {
	t.tb.Helper()
	t.exec(`create function suppress() returns trigger language plpgsql as $$ begin return null; end $$;
		create trigger suppress before update on outbox.events for each row when (` + when + `) execute function suppress()`)
	return func() { t.exec("drop trigger suppress on outbox.events") }
}

func (t *table) oneCause(s *Scanner, events int) {
	t.tb.Helper()
	if n, _ := s.CountRefused(); n != events {
		t.tb.Errorf("%d refused, want %d", n, events)
	}
	if list := s.NewlyRefused(); len(list) != events || !strings.Contains(list[0].Error, "returns null") {
		t.tb.Errorf("told of %d, want %d with their cause: %.1v", len(list), events, list)
	}
}

// A trigger may prevent a claim without an error. Other events are claimed nevertheless, even if there are more such events than fit in a
// claim.
func TestSuppressedClaimsHoldUpNoOthers(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	drop := table.suppress("new.event_type = 'held'")
	table.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload)
		select 'test', n::text, 'held', '{}' from generate_series(1, 70) n`)
	table.insert(30)
	claimed := 0
	claim := func() {
		got, _, err := s.ClaimNew(t.Context(), true, Limit{Events: 50, Bytes: 1 << 20})
		if err != nil {
			t.Error(err)
		}
		claimed += len(got.Events)
	}
	table.eventually("the others are claimed", func() bool { claim(); return claimed == 30 })
	table.eventually("the held ones are known", func() bool { claim(); n, _ := s.CountRefused(); return n == 70 })
	table.oneCause(s, 70)
	drop()
	table.eventually("the cause is gone", func() bool { claim(); return claimed == 100 })
}

// A trigger may prevent that an event is marked, without an error. The relay must neither count the event as PUBLISHED nor as lost to
// another relay.
func TestSuppressedMarksAreRetried(t *testing.T) {
	t.Parallel()
	for name, outcome := range map[string]func(int) event.Mark{"published": published, "some fail": someFail} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			table := newTable(t)
			s := table.scanner(defaults())
			table.insert(100)
			claim, _ := table.claimNew(s, plenty)
			drop := table.suppress("new.status <> 'PUBLISHING' and new.aggregate_id in ('1', '2')") // someFail lets event 1 fail
			left, err := s.Mark(t.Context(), outcomes(claim, outcome))
			if err != nil || len(left) != 2 {
				t.Errorf("%d left, want 2; %v", len(left), err)
			}
			table.oneCause(s, 2)
			drop()
			table.eventually("the cause is gone", func() bool {
				if _, err := s.MarkRefused(t.Context()); err != nil {
					t.Error(err)
				}
				return one[int](table, "select count(*) from outbox.events where status = 'PUBLISHING'") == 0
			})
		})
	}
}

func TestSuppressedEventIsNotOvertaken(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	table.suppress("new.sequence = 1")
	table.insert(2, "ordering_key", "'a'")
	if got := table.publishAll(table.scanner(defaults())); len(got) > 0 {
		t.Errorf("published %v before 1", got)
	}
}
