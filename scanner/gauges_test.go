package scanner

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestGauges(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	gauges := func() Gauges {
		t.Helper()
		g, err := s.ReadGauges(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return g
	}
	if g := gauges(); len(g.Events) != 1 || g.Events[event.Published] != 0 || g.OldestPendingAgeSeconds != 0 || g.OldestTransactionAgeSeconds == 0 {
		t.Errorf("empty: %+v", g) // OldestTransactionAgeSeconds is the transaction of ReadGauges itself
	}
	table.insert(1000)
	table.exec(`update outbox.events set status = 'PUBLISHED', published_at = now() where sequence <= 500`)
	table.exec(`update outbox.events set status = 'DEAD' where sequence = 501`)
	table.exec(`update outbox.events set status = 'FAILED', waits_for = 'time', created_at = created_at - interval '10 hours', available_at = now() - interval '1 hour' where sequence = 502`)
	table.exec(`update outbox.events set status = 'PUBLISHING', created_at = created_at - interval '1 hour', available_at = created_at - interval '1 hour' where sequence = 503`)
	table.exec("analyze outbox.events")
	g := gauges()
	for status, want := range map[event.Status]int64{
		event.Pending: 497, event.Publishing: 1, event.Failed: 1, event.Dead: 1, event.Published: 500,
	} {
		if g.Events[status] != want {
			t.Errorf("%s: %d, want %d", status, g.Events[status], want)
		}
	}
	if g.OldestPendingAgeSeconds < 3600 || g.OldestPendingAgeSeconds > 7200 {
		t.Errorf("oldest pending: %v, want an hour: the one that is ten hours old was not due before", g.OldestPendingAgeSeconds)
	}
	// The age of an event that a full queue rejects counts from when it could first be sent.
	table.exec(`update outbox.events set created_at = created_at - interval '3 hours', waits_for = 'destination' where sequence = 504`)
	table.exec(`update outbox.events set created_at = created_at - interval '9 hours', available_at = now() + interval '1 hour', due_at = now() + interval '1 hour', waits_for = 'time' where sequence = 505`) // scheduled
	if g = gauges(); g.OldestPendingAgeSeconds < 3*3600 || g.OldestPendingAgeSeconds > 4*3600 {
		t.Errorf("oldest pending: %v, want three hours, as RabbitMQ did not take it", g.OldestPendingAgeSeconds)
	}
	const maxCounted = 2000
	s.maxCounted = maxCounted
	table.insert(maxCounted)
	table.exec("analyze outbox.events")
	if got := gauges().Events[event.Pending]; got < maxCounted+400 || got > maxCounted+600 {
		t.Errorf("PENDING beyond the limit: %d", got)
	}
	tx, err := table.connect().BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	if err == nil {
		_, err = tx.Exec(t.Context(), "select pg_sleep(1.1)")
	}
	if err != nil {
		t.Fatal(err)
	}
	if g := gauges(); g.OldestTransactionAgeSeconds < 1 {
		t.Errorf("oldest transaction: %v, want more than a second", g.OldestTransactionAgeSeconds)
	}
	if err := tx.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
}

const holdNewEvents = "update outbox.events set waits_for = 'key', waits_on = ordering_key, holds_key = true where waits_for = 'relay'"

func TestGaugesKnowHeldEvents(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	const keys = 30
	table.insert(keys, "ordering_key", "n", "status", "'DEAD'")
	table.insert(keys, "ordering_key", "n")
	table.insert(1000, "ordering_key", "7")
	table.exec(holdNewEvents)
	table.exec("update outbox.events set created_at = now() - interval '1 hour' where ordering_key = '7'")
	g, err := s.ReadGauges(t.Context())
	if err != nil || g.KeysHeldByDead != keys || g.Events[event.Pending] != keys+1000 || g.OldestPendingAgeSeconds < 3600 {
		t.Errorf("%+v, %v; want %d keys, 1000 more events, and an hour", g, err, keys)
	}
}

func TestPausedAndBulkEventsAreNotLate(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.exec("select outbox.pause('paused', 'test'), outbox.enqueue('t', 1, 'paused', '{}', ordering_key => '1')")
	table.insert(1, "bulk", "true", "ordering_key", "2")
	table.insert(2, "ordering_key", "n") // held behind these two
	table.exec("update outbox.events set waits_for = 'resume', waits_on = event_type, holds_key = true where event_type = 'paused'")
	table.exec(holdNewEvents)
	g, err := s.ReadGauges(t.Context())
	if err != nil || g.Events[event.Pending] != 4 || g.OldestPendingAgeSeconds != 0 || g.OldestBulkAgeSeconds == 0 || g.OldestPauseAgeSeconds == 0 {
		t.Errorf("%+v, %v", g, err)
	}
}
