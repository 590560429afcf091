package scanner

import (
	"testing"

	"github.com/outbox-relay/outbox-relay/event"
)

const summary = `select coalesce(string_agg(concat_ws(' ', e->>'n', e->>'outcome', e->>'attempt', e->>'code', e->>'relay', e->>'times',
	e->>'text', case when e ? 'until' then 'until' end), '; ' order by n), 'null')
	from outbox.events left join jsonb_array_elements(timeline) with ordinality as t (e, n) on true`

func TestTimelineHasEachFailedAttempt(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	table.insert(1)
	outage := Mark{Status: event.Pending, WaitsFor: ForTime, Outcome: "unsent", Error: "away"}
	for _, mark := range []Mark{
		outage, outage, outage,
		{Status: event.Failed, WaitsFor: ForTime, Outcome: "returned", Code: 312, Error: "no queue"},
		{Status: event.Pending, WaitsFor: ForTime}, // it has only waited
		{Status: event.Pending, WaitsFor: ForTime, Outcome: "unknown", Error: "cut"},
		outage, published,
	} {
		o.mark(o.mustClaim(LaneSearch{ForTime, 1}, 1), mark)
	}
	const want = "1 unsent 1 here/1 3 away; 2 returned 1 312 here/1 no queue until; 3 unknown 2 here/1 cut; 4 unsent 2 here/1 away"
	if got := one[string](table, summary); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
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
