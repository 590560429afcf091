package scanner

import (
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

const summary = `select coalesce(string_agg(concat_ws(' ', e->>'n', e->>'outcome', e->>'attempt', e->>'code', e->>'relay', e->>'times',
	e->>'text', case when e ? 'until' then 'until' end), '; ' order by n), 'null')
	from outbox.events left join jsonb_array_elements(timeline) with ordinality as t (e, n) on true`

func TestTimelineHasEachFailedAttempt(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := defaults()
	o.Instance = "here/1"
	s := table.scanner(o)
	table.insert(1)
	attempt := func(outcome event.Mark) {
		t.Helper()
		table.exec("update outbox.events set waits_for = 'relay', available_at = created_at where status <> 'DEAD'")
		table.exec("update outbox.events set status = 'PENDING' where status = 'FAILED'")
		claim, _, err := s.ClaimNew(t.Context(), true, plenty)
		if err != nil || len(claim.Events) != 1 {
			t.Fatalf("%+v, %v", claim, err)
		}
		table.mark(s, claim, outcome)
	}
	want := func(timeline string) {
		t.Helper()
		if got := one[string](table, summary); got != timeline {
			t.Errorf("got  %s\nwant %s", got, timeline)
		}
	}
	outage := event.Mark{Status: event.Pending, Verdict: event.Unsent, IgnoreAttempt: true, Error: "away"}
	for range 3 {
		attempt(outage)
	}
	want("1 unsent 1 here/1 3 away")
	attempt(event.Mark{Status: event.Failed, Delay: time.Hour, Verdict: event.Returned, Code: 312, Error: "no queue"})
	attempt(event.Mark{Status: event.Pending, Verdict: event.Unknown, IgnoreAttempt: true, Error: "cut"})
	attempt(outage)
	const sofar = "1 unsent 1 here/1 3 away; 2 returned 1 312 here/1 no queue until; 3 unknown 2 here/1 cut; 4 unsent 2 here/1 away"
	want(sofar)
	attempt(event.Mark{Status: event.Published})
	want(sofar)
}

func TestTimelineOfTheHappyPathIsNull(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(2)
	claim, _ := table.claimNew(s, plenty)
	_, err := s.Mark(t.Context(), []event.Mark{
		{ID: claim.Events[0].ID, ClaimID: claim.ID, Status: event.Published},
		{ID: claim.Events[1].ID, ClaimID: claim.ID, Status: event.Dead, Verdict: event.Unsendable},
	})
	if err != nil {
		t.Fatal(err)
	}
	if n := one[int](table, "select count(*) from outbox.events where timeline is null and status = 'PUBLISHED'"); n != 1 {
		t.Error("a neighbour's failure wrote the timeline of a PUBLISHED event")
	}
}

func TestTimelineIsBounded(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	table.insert(1)
	for n := range 25 {
		table.exec(`update outbox.events set timeline = outbox.extend_timeline(timeline, jsonb_build_object('outcome', 'nacked', 'attempt', $1::int))`, n)
	}
	got := one[string](table, "select concat_ws(' ', jsonb_array_length(timeline), timeline->0, timeline->-1) from outbox.events")
	if want := `20 {"n": 6, "attempt": 5, "outcome": "nacked"} {"n": 25, "attempt": 24, "outcome": "nacked"}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestExpiredLeaseIsInTheTimeline(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(1)
	table.claimNew(s, plenty)
	table.exec("update outbox.events set claim_expires_at = now()")
	table.expireLeases(s)
	const want = "1 lease_expired 1 the relay that had claimed this event died or was stopped"
	if got := one[string](table, summary); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
