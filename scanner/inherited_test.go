package scanner

import (
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// A user's table may inherit from the events table, such as an archive. Its rows can have the same ctid as events. The relay must neither
// change them nor take them for events.
func TestInheritedRowsAreNoEvents(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := defaults()
	o.Retention = 1 // prunes all that are PUBLISHED
	s := table.scanner(o)
	table.exec("create table outbox.archive () inherits (outbox.events)")
	table.exec(`insert into outbox.archive (sequence, aggregate_type, aggregate_id, event_type, payload, status, published_at)
		select n, 'old', n::text, 'old.event', '{}', 'PUBLISHED', now() - interval '30 days' from generate_series(1, 100) n`)
	table.exec(`insert into outbox.archive (sequence, aggregate_type, aggregate_id, event_type, payload) values (101, 'old', '101', 'old.event', '{}')`)
	table.exec(`insert into outbox.archive (sequence, aggregate_type, aggregate_id, event_type, payload, created_at, due_at, available_at, last_error)
		values (102, 'old', '102', 'old.event', '{}', now() - interval '30 days', now() - interval '30 days', now() + interval '1 hour', 'full')`)
	if gauges, err := s.ReadGauges(t.Context()); err != nil || gauges.OldestPendingAgeSeconds != 0 {
		t.Errorf("gauges %+v, %v; want no waiting event", gauges, err)
	}
	table.insert(100)
	relay := table.ownWith(s, FirstTerm())
	claim := relay.claim(nil)
	if len(claim.Events) != 100 || claim.Events[0].Type != "test.event" {
		t.Errorf("claimed %d events, want the 100 of the outbox", len(claim.Events))
	}
	if lost := relay.mark(claim, published); len(lost) > 0 {
		t.Errorf("not marked: %v", lost)
	}
	stacktest.Eventually(t, "all events are pruned", func() bool {
		if _, _, err := s.Prune(t.Context()); err != nil {
			t.Fatal(err)
		}
		return one[int](table, "select count(*) from only outbox.events") == 0
	})
	if kept := one[int](table, "select count(*) from outbox.archive where claimed_at is null and attempts = 0"); kept != 102 {
		t.Errorf("%d of 102 rows of the archive are as they were", kept)
	}
}
