package admin

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/sql"
)

// all returns the ids of all events in a list, which it reads in several pages.
func (b *bench) all(f FilterParams, oldestFirst bool) (ids []uuid.UUID) {
	b.tb.Helper()
	page := PageRequest{Limit: 2, OldestFirst: oldestFirst}
	for {
		list, err := b.List(b.tb.Context(), f, page)
		if err != nil {
			b.tb.Fatal(err)
		}
		for _, e := range list.Events {
			ids = append(ids, e.ID)
		}
		if page.After = list.Next; page.After == "" {
			return ids
		}
	}
}

func TestFilters(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	const returned = `'[{"n": 1, "outcome": "nacked"}, {"n": 2, "outcome": "returned"}]'`
	made := []uuid.UUID{
		b.event("PUBLISHED", "aggregate_id", "'7'"),
		b.event("PENDING"),
		b.event("PENDING", "available_at", "now() + interval '1 hour'", "event_type", "'order.late'"),
		b.event("PUBLISHING"),
		b.event("FAILED", "timeline", returned, "last_error", "'no QUEUE is bound'", "aggregate_type", "'bill'"),
		b.event("DEAD", "last_error", "'too large'", "timeline", `'[{"n": 1, "outcome": "impossible"}]'`),
		b.event("DISCARDED"),
		b.event("PUBLISHED"),
		b.held("k"),
	}
	for name, test := range map[string]struct {
		filter FilterParams
		want   []int
	}{
		"all":              {FilterParams{}, []int{0, 1, 2, 3, 4, 5, 6, 7, 8}},
		"published":        {withStatus(event.Published), []int{0, 7}},
		"pending":          {withStatus(event.Pending), []int{1, 2, 8}},
		"publishing":       {withStatus(event.Publishing), []int{3}},
		"failed":           {withStatus(event.Failed), []int{4}},
		"dead":             {withStatus(event.Dead), []int{5}},
		"discarded":        {withStatus(event.Discarded), []int{6}},
		"not published":    {withStatus(event.Pending, event.Publishing, event.Failed, event.Dead, event.Discarded), []int{1, 2, 3, 4, 5, 6, 8}},
		"mixed":            {withStatus(event.Dead, event.Published), []int{0, 5, 7}},
		"type":             {FilterParams{EventType: "order.late"}, []int{2}},
		"aggregate":        {FilterParams{AggregateType: "order", AggregateID: "7"}, []int{0}},
		"aggregate type":   {FilterParams{AggregateType: "bill"}, []int{4}},
		"ordering key":     {FilterParams{OrderingKey: "k"}, []int{8}},
		"outcome":          {FilterParams{Outcome: "returned"}, []int{4}},
		"an earlier one":   {FilterParams{Outcome: "nacked"}, nil},
		"error":            {FilterParams{Error: "No Queue"}, []int{4}},
		"pattern in error": {FilterParams{Error: "%"}, nil},
		"both":             {FilterParams{Status: []string{"DEAD"}, Error: "large"}, []int{5}},
		"neither":          {FilterParams{Status: []string{"DEAD"}, EventType: "order.late"}, nil},
	} {
		var want []uuid.UUID
		for _, i := range test.want {
			want = append(want, made[i])
		}
		if got := b.all(test.filter, true); !slices.Equal(got, want) {
			t.Errorf("%s, oldest first: %v, want %v", name, got, want)
		}
		slices.Reverse(want)
		if got := b.all(test.filter, false); !slices.Equal(got, want) {
			t.Errorf("%s, newest first: %v, want %v", name, got, want)
		}
	}
}

func TestTimesBoundWhateverTheIDsAre(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	now, err := b.databaseTime(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	at := func(age time.Duration) (columnsAndValues []string) {
		when := now.Add(-age)
		id := idAt(when, 0x77)
		return []string{"created_at", "'" + when.Format(time.RFC3339Nano) + "'", "id", "'" + id.String() + "'"}
	}
	old, middle, young := b.event("DEAD", at(72*time.Hour)...), b.event("DEAD", at(48*time.Hour)...), b.event("DEAD", at(24*time.Hour)...)
	between := FilterParams{Since: "60h", Until: "30h"}
	unpublished := between
	unpublished.Status = []string{"DEAD"}
	check := func(want ...uuid.UUID) {
		t.Helper()
		for _, f := range []FilterParams{between, unpublished} {
			if got := b.all(f, true); !slices.Equal(got, want) {
				t.Errorf("got %v, want %v of %v, %v, %v", got, want, old, middle, young)
			}
		}
	}
	check(middle)
	if list, err := b.List(t.Context(), FilterParams{}, PageRequest{Limit: 1}); err != nil || list.Unordered {
		t.Errorf("all ids are of version 7: %+v, %v", list, err)
	}
	foreign := b.event("DEAD", append(at(40 * time.Hour)[:2], "id", "'ffffffff-0000-4000-8000-000000000000'")...)
	check(middle, foreign)
	if list, err := b.List(t.Context(), FilterParams{}, PageRequest{Limit: 1}); err != nil || !list.Unordered {
		t.Errorf("one id is not of version 7: %+v, %v", list, err)
	}
}

func TestCursorOfAnotherList(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	for _, after := range []string{"s1", "x", "i", "i1"} {
		if _, err := b.List(t.Context(), FilterParams{}, PageRequest{After: after, Limit: 1}); !errors.Is(err, ErrCursor) {
			t.Errorf("%s: %v", after, err)
		}
	}
	f := FilterParams{Status: []string{"DEAD"}}
	for _, after := range []string{"s", "sx", "i" + uuid.NewString()} {
		if _, err := b.List(t.Context(), f, PageRequest{After: after, Limit: 1}); !errors.Is(err, ErrCursor) {
			t.Errorf("%s: %v", after, err)
		}
	}
}

func TestWithoutASchema(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	_, err := New(b.conn, "none").List(t.Context(), FilterParams{}, PageRequest{Limit: 1})
	if _, ok := errors.AsType[*sql.SchemaError](err); !ok {
		t.Error(err)
	}
}

func TestParseTime(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 5, 4, 13, 0, 0, 0, time.UTC)
	for text, want := range map[string]string{
		"90m": "2026-05-04T11:30:00Z", "2026-05-03": "2026-05-03T00:00:00Z", "2026-05-03T01:02:03+01:00": "2026-05-03T00:02:03Z",
		"yesterday": "", "-1h": "", "": "",
	} {
		got := parseTime(text, now)
		if got.Valid != (want != "") || got.Valid && got.Time.UTC().Format(time.RFC3339) != want {
			t.Errorf("%q: %v; want %q", text, got, want)
		}
	}
}

func TestListReadsOnlyOnePage(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, status, waits_for)
		select 'a', '1', 't', '{}', s.* from generate_series(1, 3000),
			(values ('PENDING', 'relay'), ('DEAD', 'operator'), ('DISCARDED', 'nothing')) s`)
	b.exec("analyze events")
	const reads = "select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables where relname = 'events'"
	b.exec("begin") // the statistics are those of the transaction
	for _, status := range []event.Status{event.Pending, event.Dead, event.Discarded} {
		for _, page := range []PageRequest{{Limit: 10}, {Limit: 10, OldestFirst: true}, {Limit: 10, After: "s4500"}} {
			before := one[int](b, reads)
			_, err := b.List(t.Context(), withStatus(status), page)
			if n := one[int](b, reads) - before; err != nil || n > 20 {
				t.Errorf("%s, %+v: read %d rows, %v", status, page, n, err)
			}
		}
	}
}
