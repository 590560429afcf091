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
	even := FilterParams{Status: []string{"DEAD"}, EventType: "even"}
	change := byFilter("redeliver", even)
	if p := b.preview(change); p.Count != many || len(p.Groups) != 1 || p.Groups[0].Type != "even" || len(p.Warnings) != 0 {
		t.Errorf("preview %+v", p)
	}
	r := b.applyTo(change, Selection{Filter: even}, func() {
		if !one[bool](b, `select coalesce(max(sequence) filter (where status = 'PENDING') < min(sequence) filter (where status = 'DEAD'), true)
			from events where event_type = 'even'`) {
			t.Error("not the oldest first")
		}
	})
	if r.Changed != many || one[int](b, "select count(*) from events where status = 'PENDING' and event_type = 'even'") != many {
		t.Errorf("%d events redelivered, want %d", r.Changed, many)
	}
	const more = maxLimit - many + 1 // so that there is a second page
	b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, status, waits_for)
		select 'a', n::text, 'odd', '{}', 'DEAD', 'operator' from generate_series(1, $1) n`, more)
	change = byFilter("discard", withStatus(event.Dead))
	n := b.applyTo(change, b.preview(change).Selection, nil).Changed
	if n != many+more || one[int64](b, "select count(*) from events where status = 'DISCARDED' and event_type = 'odd'") != n {
		t.Errorf("%d events discarded, want %d", n, many+more)
	}
}

// An action changes only the events that the preview has counted, even if others match the filter later.
func TestWhatArrivesLaterIsLeftAlone(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.event("PUBLISHED")
	publishing := b.event("PUBLISHING")
	change := byFilter("redeliver", withStatus(event.Published))
	p := b.preview(change)
	b.event("PUBLISHED")
	b.exec("update events set status = 'PUBLISHED', published_at = now() where id = $1", publishing)
	if r := b.applyTo(change, p.Selection, nil); p.Count != 1 || r.Done() != 1 {
		t.Errorf("%d events in the preview, and %+v; want 1", p.Count, r)
	}
}

// A filter without a status selects only what can be changed.
func TestFilterWithoutAStatus(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	for _, status := range event.Statuses {
		b.event(string(status))
	}
	for action, want := range map[string]string{"discard": "PENDING FAILED DEAD", "redeliver": "PUBLISHED FAILED DEAD"} {
		p := b.preview(byFilter(action, FilterParams{EventType: "order.placed"}))
		if p.Count != 3 || slices.ContainsFunc(p.Groups, func(g PreviewGroup) bool { return !strings.Contains(want, string(g.Status)) }) {
			t.Errorf("%s: %+v; want %s", action, p, want)
		}
	}
}

// During a slow redelivery the status of the remaining events may change.
func TestWhatHasMovedOnMeanwhileIsLeftAlone(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.event("FAILED")
	b.event("FAILED")
	change := byFilter("redeliver", withStatus(event.Failed))
	change.Rate = 1
	r := b.applyTo(change, b.preview(change).Selection, func() { b.exec("update events set status = 'PUBLISHED', published_at = now()") })
	if r.Done() != 1 || r.Skipped != 1 || one[int](b, "select sum(redeliveries) from events") != 1 {
		t.Errorf("%+v; want 1 event redelivered: the other was published by itself", r)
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
	got := b.apply(byIDs("redeliver", id))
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
	p := b.preview(byFilter("redeliver", withStatus(event.Pending)))
	if p.Count != 4 || len(p.Warnings) != 1 || !strings.HasPrefix(p.Warnings[0], "1 of type order.placed would stay as they are") {
		t.Errorf("with a new event: %+v", p)
	}
	change := byFilter("redeliver", FilterParams{Status: []string{"PENDING"}, Outcome: "nacked", AggregateID: "1"})
	p = b.preview(change)
	if p.Count != 2 || len(p.Warnings) != 0 {
		t.Errorf("only rejected events: %+v", p)
	}
	if r := b.applyTo(change, p.Selection, nil); r.Changed != 2 {
		t.Errorf("%+v", r)
	}
	if got := one[string](b, "select string_agg(waits_for, ' ' order by sequence) from events"); got != "time time destination relay" {
		t.Errorf("the events wait for: %s", got)
	}
}
