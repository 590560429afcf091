package scanner

import (
	"slices"
	"testing"

	"github.com/outbox-relay/outbox-relay/event"
)

// moveBookmark moves the bookmark of an ordering key now.
func (t *table) moveBookmark(s *Scanner, key string) {
	t.tb.Helper()
	s.addBusyKeys(key)
	if err := s.MoveBookmarks(t.tb.Context()); err != nil {
		t.tb.Fatal(err)
	}
}

// Event 1 appears or comes back after the bookmark of its key has passed it. One relay takes it, and another must not overtake it.
func TestEventsBeforeTheBookmarkAreNotOvertaken(t *testing.T) {
	t.Parallel()
	const insert = "insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key, available_at) values ('t', '1', 't', '{}', 'a', "
	const redeliver = "select outbox.redeliver(array(select id from outbox.events where sequence = 1), 'test')"
	for _, test := range []struct {
		name                string
		first, second, last string // the first two run before the bookmark is moved, and events are published after each
	}{
		{"late commit", "begin;" + insert + "now())", "", "commit"},
		{"redelivery", insert + "now())", "", redeliver},
		{"late commit of a redelivery", insert + "now())", "begin;" + redeliver, "commit"},
		{"schedule", insert + "now() + interval '1 hour')", "", "update outbox.events set available_at = now(), ordered_from = now() where sequence = 1"},
		{"by hand", insert + "now())", "", "update outbox.events set status = 'PENDING', published_at = null where sequence = 1"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			table := newTable(t)
			s, other, conn := table.scanner(defaults()), table.scanner(defaults()), table.connect()
			exec := func(statement string) {
				if _, err := conn.Exec(t.Context(), statement); err != nil {
					t.Fatal(err)
				}
			}
			for _, statement := range []string{test.first, test.second} {
				exec(statement)
				table.insert(2, "ordering_key", "'a'")
				table.publishAll(s)
			}
			table.moveBookmark(s, "a")
			if at := one[int](table, "select sequence from outbox.bookmarks"); at != 6 {
				t.Fatalf("the bookmark is at %d, want 6", at)
			}
			exec(test.last)
			exec("begin; select from outbox.events where sequence = 1 for update") // as the claim of the other relay does
			table.insert(1, "ordering_key", "'a'")
			if got := table.publishAll(s); len(got) > 0 {
				t.Errorf("published %v before 1", got)
			}
			table.moveBookmark(s, "a")
			exec("rollback")
			if got := table.publishAll(other); !slices.Equal(got, []int64{1, 6}) {
				t.Errorf("published %v, want 1 and 6", got)
			}
		})
	}
}

func TestSequenceSetBackBelowTheBookmark(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(10, "ordering_key", "'a'")
	table.publishAll(s)
	table.moveBookmark(s, "a")
	table.exec("truncate outbox.events restart identity")
	table.insert(20, "ordering_key", "'a'") // some are before the bookmark, and some after it
	if got := table.publishAll(table.scanner(defaults())); len(got) != 20 || !slices.IsSorted(got) {
		t.Errorf("published %v, want 1 to 20", got)
	}
}

func TestClockOfAProducerChangesNoOrder(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(1, "ordering_key", "'a'", "available_at", "now() + interval '1 second'")
	table.insert(1, "ordering_key", "'a'", "available_at", "now() - interval '1 second'")
	var got []int64
	table.eventually("both are published", func() bool {
		got = append(got, table.publishAll(s)...)
		return len(got) == 2
	})
	if !slices.IsSorted(got) {
		t.Errorf("published %v", got)
	}
}

// A relay may die between a mark and the release of the next events.
func TestSweepReleasesWhatARelayLeftBehind(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	const keys = 2*sweepSize + 1
	table.insert(keys, "ordering_key", "n")
	first, _ := table.claimNew(s, plenty)
	table.insert(keys, "ordering_key", "n")
	table.claimNew(s, plenty)
	if n := table.sweep(s); n != 0 {
		t.Errorf("%d events were released while the earlier ones are in flight", n)
	}
	table.mark(s, first, event.Mark{Status: event.Published})
	if n := table.sweep(s); n != keys {
		t.Errorf("%d events were released, want %d", n, keys)
	}
}
