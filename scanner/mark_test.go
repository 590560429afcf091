package scanner

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestMixedMarks(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	table.insert(6, "redeliver_to_queue", "'q'")
	claim := o.claim(nil)
	marks := []*Mark{
		{Status: event.Published, WaitsFor: ForNothing, Wake: "notify"},
		{Status: event.Published, WaitsFor: ForNothing, Error: "no queue"},
		{Status: event.Failed, WaitsFor: ForTime, Delay: time.Hour, HoldsKey: true, Outcome: "returned", Error: "no queue"},
		{Status: event.Dead, WaitsFor: ForOperator, Outcome: "impossible"},
		{Status: event.Pending, WaitsFor: ForDestination, WaitsOn: "x", Outcome: "nacked"},
		{Status: event.Pending, WaitsFor: ForKey, WaitsOn: "k", HoldsKey: true},
	}
	for i, m := range marks {
		m.ID, m.ClaimID, m.ConfirmedAt = claim.Events[i].ID, claim.ID, time.Now().Add(-time.Hour)
	}
	if unmarked, err := o.Mark(t.Context(), o.request.Term, marks); len(unmarked) > 0 || err != nil {
		t.Fatal(unmarked, err)
	}
	got := one[[]string](table, `select array_agg(concat_ws(' ', status, attempts, waits_for, waits_on, holds_key, nullif(wake, ''), last_error,
		redeliver_to_queue, timeline->0->>'outcome', term, claim_expires_at, case when held_at is not null then 'held' end,
		case when available_at > now() then 'later' end, case when published_at < finished_at - interval '59 min' then 'confirmed' end) order by sequence)
		from outbox.events`)
	want := []string{
		"PUBLISHED 1 nothing f notify confirmed", "PUBLISHED 1 nothing f no queue confirmed", "FAILED 1 time t no queue q returned later",
		"DEAD 1 operator f q impossible", "PENDING 0 destination x f q nacked", "PENDING 0 key k t q held",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

// The relay repeats a mark whose answer was lost.
func TestRepeatedMarkLosesNoClaim(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	for _, mark := range []Mark{published, dead, {Status: event.Failed, WaitsFor: ForTime, Delay: time.Hour}} {
		table.insert(1)
		claim := o.claim(nil)
		o.mark(claim, mark)
		if unmarked := o.mark(claim, mark); len(unmarked) > 0 {
			t.Errorf("%s: %v", mark.Status, unmarked)
		}
	}
}

func TestLostClaimSaysWhy(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	for _, c := range []struct{ change, want string }{
		{"delete from outbox.events", "somebody has deleted it"},
		{"update outbox.events set status = 'DISCARDED'", "it is DISCARDED now"},
		{"update outbox.owner set term = 1", "this relay has lost the outbox"},
	} {
		table.insert(1)
		claim := o.claim(nil)
		table.exec(c.change)
		if err := o.mark(claim, dead)[claim.Events[0].ID]; !errors.Is(err, ErrClaimLost) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v", c.change, err)
		}
	}
}

func TestRefusedMarksHoldUpNoOthers(t *testing.T) {
	t.Parallel()
	for _, mark := range []Mark{published, dead} {
		table := newTable(t)
		o := table.own()
		table.insert(20)
		claim := o.claim(nil)
		table.exec(`create function refuse() returns trigger language plpgsql as $$
			begin if old.sequence = 3 then raise 'no'; end if; return case when old.sequence <> 4 then new end; end $$;
			create trigger refuse before update on outbox.events for each row execute function refuse();
			delete from outbox.events where sequence = 6`)
		locker := table.connect("begin", "select from outbox.events where sequence = 5 for update")
		unmarked := o.mark(claim, mark)
		errorOf := func(sequence int) error { return unmarked[claim.Events[sequence-1].ID] }
		if len(unmarked) != 4 || !IsRefusal(errorOf(3)) || !errors.Is(errorOf(4), ErrUnchanged) || !errors.Is(errorOf(5), ErrUnchanged) ||
			!errors.Is(errorOf(6), ErrClaimLost) {
			t.Errorf("not marked as %s: %v", mark.Status, unmarked)
		}
		table.execIn(locker, "rollback; drop trigger refuse on outbox.events")
		o.mark(claim, mark)
		if n := one[int](table, "select count(*) from outbox.events where status = $1", mark.Status); n != 19 {
			t.Errorf("%d events are %s, want 19", n, mark.Status)
		}
	}
}

func TestFailureOfTheWholeTableIsNotBlamedOnEvents(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	table.insert(1)
	claim := o.claim(nil)
	table.exec("alter table outbox.events rename wake to other")
	mark := published
	mark.ID, mark.ClaimID = claim.Events[0].ID, claim.ID
	if unmarked, err := o.Mark(t.Context(), o.request.Term, []*Mark{&mark}); err == nil {
		t.Errorf("no error, but %v", unmarked)
	}
}
