package dispatcher

import (
	"slices"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// While an old snapshot is open, the indexes keep the entries of finished events. The relay must not read them again with each claim.
//
//test:slow sends thousands of events
func TestOldSnapshotDoesNotMakeWaitingEventsExpensive(t *testing.T) {
	t.Parallel()
	const events = 3000
	for name, columns := range map[string][]string{
		"one key that is behind": {"ordering_key", "'a'", "waits_for", "'key'", "waits_on", "'a'", "holds_key", "true"},
		"one key, and bulk":      {"ordering_key", "'a'", "bulk", "true"},
		"a gate":                 {"waits_for", "'destination'", "waits_on", "'test'"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			o.connect("begin isolation level repeatable read", "select")
			o.insert(events, "test", columns...)
			r := o.start(func(s *settings) { s.BatchSize = 25 })
			o.awaitFinished()
			for range 100 {
				o.insert(1, "test", "ordering_key", "'a'")
				o.awaitFinished()
			}
			r.stop()
			if sent := o.broker.sequences(""); name != "a gate" && !slices.IsSorted(sent) {
				t.Errorf("sent %v", sent)
			}
			var read, updated int
			stacktest.Eventually(t, "the relay's sessions have reported their statistics", func() bool {
				err := o.pool.QueryRow(t.Context(), `select sum(idx_tup_read), pg_stat_get_tuples_updated('outbox.events'::regclass)
					from pg_stat_user_indexes where indexrelname in ('events_by_key', 'events_parked')`).Scan(&read, &updated)
				return err == nil && updated >= 2*(events+100)
			})
			if read > 30*events {
				t.Errorf("%d index entries were read for %d events", read, events)
			}
		})
	}
}
