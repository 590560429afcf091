package admin

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestByFilterAllAndOnlyThoseTheOldestFirst(t *testing.T) {
	t.Parallel()
	const many = 2001
	b := newBench(t)
	b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, status, waits_for)
		select 'a', n::text, case when n % 2 = 0 then 'even' else 'odd' end, '{}', 'DEAD', 'operator' from generate_series(1, $1) n`, 2*many)
	even := Selection{Filter: Filter{Statuses: []event.Status{event.Dead}, EventType: "even"}}
	p, err := b.Preview(t.Context(), even, true, "")
	if err != nil || p.Count != many || len(p.Groups) != 1 || p.Groups[0].Type != "even" || len(p.Warnings) != 0 {
		t.Errorf("preview %+v, %v", p, err)
	}
	results := b.redeliver(even, ChangeOptions{Reason: "why"})
	if len(results) != many || one[int](b, "select count(*) from events where status = 'PENDING' and event_type = 'even'") != many {
		t.Errorf("%d events redelivered, want %d", len(results), many)
	}
	var got []string
	for _, r := range results {
		got = append(got, r.ID.String())
	}
	if !slices.Equal(got, one[[]string](b, "select array_agg(id::text order by sequence) from events where event_type = 'even'")) {
		t.Error("not the oldest first")
	}
	const more = maxPinnedEvents - many + 1 // so that there is a second page
	b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, status, waits_for)
		select 'a', n::text, 'odd', '{}', 'DEAD', 'operator' from generate_series(1, $1) n`, more)
	odd := Selection{Filter: Filter{Statuses: []event.Status{event.Dead}}}
	n := 0
	err = b.Discard(t.Context(), odd, ChangeOptions{Reason: "why"}, func(r []ChangeResult) { n += len(r) })
	if err != nil || n != many+more || one[int](b, "select count(*) from events where status = 'DISCARDED' and event_type = 'odd'") != n {
		t.Errorf("%d events discarded, %v; want %d", n, err, many+more)
	}
}

// An action changes only the events that the preview has counted, even if others match the filter later.
func TestWhatArrivesLaterIsLeftAlone(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.event("PUBLISHED")
	publishing := b.event("PUBLISHING")
	s, err := b.Select(t.Context(), FilterParams{Status: []string{"PUBLISHED"}}, true)
	if err != nil {
		t.Fatal(err)
	}
	b.event("PUBLISHED")
	b.exec("update events set status = 'PUBLISHED', published_at = now() where id = $1", publishing)
	if p, err := b.Preview(t.Context(), s, true, ""); err != nil || p.Count != 1 {
		t.Errorf("preview %+v, %v", p, err)
	}
	if results := b.redeliver(s, ChangeOptions{Reason: "why", Rate: 1000}); len(results) != 1 {
		t.Errorf("%d events redelivered, want 1", len(results))
	}
}

// A filter without a status selects only what can be changed.
func TestFilterWithoutAStatus(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	for _, status := range event.Statuses {
		b.event(string(status))
	}
	for isRedelivery, want := range map[bool]string{false: "PENDING FAILED DEAD", true: "PUBLISHED FAILED DEAD"} {
		s, err := b.Select(t.Context(), FilterParams{EventType: "order.placed"}, isRedelivery)
		if err != nil {
			t.Fatal(err)
		}
		p, err := b.Preview(t.Context(), s, isRedelivery, "")
		if err != nil || p.Count != 3 || slices.ContainsFunc(p.Groups, func(g PreviewGroup) bool { return !strings.Contains(want, string(g.Status)) }) {
			t.Errorf("redelivery %t: %+v, %v; want %s", isRedelivery, p, err, want)
		}
	}
}

// During a slow redelivery the status of the remaining events may change.
func TestWhatHasMovedOnMeanwhileIsLeftAlone(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.event("FAILED")
	b.event("FAILED")
	s := Selection{Filter: Filter{Statuses: []event.Status{event.Failed}}}
	n := 0
	err := b.Redeliver(t.Context(), s, ChangeOptions{Reason: "why", Rate: 1}, func(r []ChangeResult) {
		n += len(r)
		b.exec("update events set status = 'PUBLISHED', published_at = now()")
	})
	if err != nil || n != 1 || one[int](b, "select sum(redeliveries) from events") != 1 {
		t.Errorf("%d events redelivered, %v; want 1: the other was published by itself", n, err)
	}
}

// An operator's action does not wait for a relay that works on the event, and does not change the event.
func TestEventThatARelayWorksOnIsLeftAlone(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.event("FAILED")
	relay := b.connect()
	tx, err := relay.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := tx.Exec(t.Context(), `select from "o""ut'box".events for update`); err != nil {
		t.Fatal(err)
	}
	got := errorTexts(b.redeliver(Selection{IDs: []uuid.UUID{id}}, ChangeOptions{Reason: "why"}))
	if !slices.Equal(got, []string{"a relay is working on it at this moment: try again"}) {
		t.Errorf("%v", got)
	}
	if err := tx.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// rejected inserts an event that waits for its destination.
func (b *bench) rejected(columnsAndValues ...string) uuid.UUID {
	b.tb.Helper()
	return b.event("PENDING", append(columnsAndValues, "waits_for", "'destination'", "waits_on", "'order.placed'",
		"timeline", `'[{"n": 1, "outcome": "nacked"}]'`)...)
}

func TestEventsThatWaitForTheirDestinationAreRedelivered(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.rejected()
	b.rejected()
	b.rejected("aggregate_id", "'other'")
	b.event("PENDING")
	preview := func(params FilterParams) (Selection, *Preview) {
		t.Helper()
		s, err := b.Select(t.Context(), params, true)
		if err != nil {
			t.Fatal(err)
		}
		p, err := b.Preview(t.Context(), s, true, "")
		if err != nil {
			t.Fatal(err)
		}
		return s, p
	}
	_, p := preview(FilterParams{Status: []string{"PENDING"}})
	if p.Count != 4 || len(p.Warnings) != 1 || !strings.HasPrefix(p.Warnings[0], "1 of type order.placed would stay as they are") {
		t.Errorf("with a new event: %+v", p)
	}
	s, p := preview(FilterParams{Status: []string{"PENDING"}, Outcome: "nacked", AggregateID: "1"})
	if p.Count != 2 || len(p.Warnings) != 0 {
		t.Errorf("only rejected events: %+v", p)
	}
	if got := errorTexts(b.redeliver(s, ChangeOptions{Reason: "their queue has room"})); !slices.Equal(got, []string{"done", "done"}) {
		t.Errorf("%q", got)
	}
	if got := one[string](b, "select string_agg(waits_for, ' ' order by sequence) from events"); got != "time time destination relay" {
		t.Errorf("the events wait for: %s", got)
	}
}
