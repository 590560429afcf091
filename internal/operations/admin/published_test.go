package admin

import (
	"slices"
	"testing"

	"github.com/google/uuid"
)

func TestFilterByTimeOfPublishing(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	published := func(publishedAgo, markedAgo string) uuid.UUID { // of a backlog, with an id that tells neither time nor order
		return b.event("PUBLISHED", "id", "gen_random_uuid()", "created_at", "now() - interval '2 days'",
			"published_at", "now() - interval '"+publishedAgo+"'", "finished_at", "now() - interval '"+markedAgo+"'")
	}
	redelivered := published("1h", "1h")
	old := published("9h", "9h")
	markedLate := published("5h", "1h")
	recent := published("2h", "2h")
	b.event("DISCARDED")
	b.event("DEAD")
	for name, test := range map[string]struct {
		filter FilterParams
		want   []uuid.UUID
	}{
		"since":         {FilterParams{PublishedSince: "3h"}, []uuid.UUID{redelivered, recent}},
		"until":         {FilterParams{PublishedUntil: "3h"}, []uuid.UUID{old, markedLate}},
		"both":          {FilterParams{PublishedSince: "6h", PublishedUntil: "3h"}, []uuid.UUID{markedLate}},
		"several pages": {FilterParams{PublishedSince: "24h"}, []uuid.UUID{redelivered, old, markedLate, recent}},
		"and created":   {FilterParams{PublishedSince: "24h", Since: "24h"}, nil},
		"not published": {FilterParams{PublishedSince: "24h", Status: []string{"DEAD", "DISCARDED"}}, nil},
	} {
		if got := b.all(test.filter, true); !slices.Equal(got, test.want) {
			t.Errorf("%s: %v, want %v", name, got, test.want)
		}
	}
	if err := (&FilterParams{PublishedSince: "yesterday"}).Check(); err == nil {
		t.Error("a wrong time is accepted")
	}
}

func TestFilterByTimeOfPublishingReadsNoEarlierEvents(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, status, published_at)
		select 'a', n::text, 'e', '{}', 'PUBLISHED', now() - interval '1 hour' * n from generate_series(3000, 1, -1) n; analyze events`)
	const rowsRead = "select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables where relname = 'events'"
	b.exec("begin")
	before := one[int](b, rowsRead)
	list, err := b.List(t.Context(), FilterParams{PublishedSince: "10h30m"}, PageRequest{Limit: 50})
	if err != nil {
		t.Fatal(err)
	}
	if read := one[int](b, rowsRead) - before; len(list.Events) != 10 || read > 100 {
		t.Errorf("%d events were read to list %d", read, len(list.Events))
	}
}

// The filter matches too many events to keep their ids, so the redelivery reads them in pages. It must not select events that are
// published after the preview, including those that it has just redelivered.
func TestLargeSelectionByTimeOfPublishingEndsAtThePreview(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, status, published_at)
		select 'a', n::text, 'e', '{}', 'PUBLISHED', now() from generate_series(0, $1) n`, maxLimit)
	later := b.event("PENDING")
	s, _, err := b.selectEvents(t.Context(), byFilter("redeliver", FilterParams{PublishedSince: "1h"}))
	if err != nil {
		t.Fatal(err)
	}
	b.exec("update events set status = 'PUBLISHED', published_at = now() where id = $1", later)
	p := &Preview{Selection: s}
	if err := b.countSelected(t.Context(), p); err != nil || s.IDs != nil || p.Count != maxLimit+1 {
		t.Errorf("%d events are selected: %v", p.Count, err)
	}
}
