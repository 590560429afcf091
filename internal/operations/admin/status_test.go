package admin

import (
	"maps"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/scanner"
	"github.com/outbox-relay/outbox-relay/sql"
)

func (b *bench) status() *Status {
	b.tb.Helper()
	status, err := ReadStatus(b.tb.Context(), b.conn, b.schema)
	if err != nil {
		b.tb.Fatal(err)
	}
	return status
}

func TestCountsAreExactInASmallTable(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	insert := func(n int, status string, columnsAndValues ...string) {
		for range n {
			b.event(status, columnsAndValues...)
		}
	}
	if c := b.status(); len(c.Events) != 6 || c.OldestPendingAgeSeconds != nil || c.PublishedIsEstimated {
		t.Errorf("an empty table: %+v", c)
	}
	insert(9, "PENDING", "created_at", "now() - interval '1 hour'", "available_at", "now() + interval '1 hour'") // not due yet
	insert(3, "DEAD", "created_at", "now() - interval '2 days'")
	insert(2, "DISCARDED")
	insert(5, "PUBLISHED")
	insert(4, "FAILED", "available_at", "now() + interval '1 minute'")
	insert(1, "PUBLISHING")
	if c := b.status(); c.OldestPendingAgeSeconds == nil || *c.OldestPendingAgeSeconds > 1800 {
		t.Errorf("one is being published: %+v", c)
	}
	insert(6, "PENDING", "created_at", "now() - interval '1 hour'", "available_at", "now() - interval '1 hour'")
	c := b.status()
	want := map[event.Status]int64{
		event.Pending: 15, event.Publishing: 1, event.Published: 5, event.Failed: 4, event.Dead: 3, event.Discarded: 2,
	}
	if !maps.Equal(c.Events, want) || c.PublishedIsEstimated {
		t.Errorf("got %+v, want %v", c, want)
	}
	if c.OldestPendingAgeSeconds == nil || *c.OldestPendingAgeSeconds < 3600 || *c.OldestPendingAgeSeconds > 5400 {
		t.Errorf("the oldest is of an hour ago: %+v", c)
	}
	insert(1, "PENDING", "created_at", "now() - interval '3 hours'", "available_at", "now() + interval '1 minute'",
		"waits_for", "'destination'", "waits_on", "'x'")
	if c := b.status(); c.OldestPendingAgeSeconds == nil || *c.OldestPendingAgeSeconds < 3*3600 {
		t.Errorf("RabbitMQ has not taken one for three hours: %+v", c)
	}
	b.exec("update events set created_at = now() - interval '5 hours' where id = $1", b.held("k"))
	if c := b.status(); *c.OldestPendingAgeSeconds < 5*3600 || *c.OldestPendingAgeSeconds > 6*3600 {
		t.Errorf("one of five hours ago is held, but the age is %f s", *c.OldestPendingAgeSeconds)
	}
}

// During a long outage there may be millions of events, and counting them all would take too long.
func TestManyWaitingEventsAreEstimated(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	const many, maxCounted = 1000, 100
	for _, availableAt := range []string{"now()", "now() + interval '1 hour'"} {
		b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, available_at)
			select 'test', '1', 'test.event', '{}', `+availableAt+` from generate_series(1, $1)`, many)
	}
	b.event("DEAD")
	b.exec("vacuum analyze events")
	s, err := b.readCounts(t.Context(), countLimits{events: maxCounted})
	if err != nil {
		t.Fatal(err)
	}
	if n := s.Events[event.Pending]; n < 2*many*9/10 || n > 2*many*11/10 || s.Events[event.Dead] != 1 {
		t.Errorf("estimated %v, want about %d PENDING", s.Events, 2*many)
	}
}

func TestPublishedAreEstimatedInALargeTable(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	const many = 50_000 // more than 64 MiB
	b.exec("begin")
	b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, status, waits_for, published_at, finished_at)
		select 'test', '1', 'test.event', to_json(repeat('x', 1000)), 'PUBLISHED', 'nothing', now(), now() from generate_series(1, $1)`, many)
	b.exec("analyze events") // in the same transaction, because the statistics may otherwise count the events twice
	b.exec("commit")
	for range 7 {
		b.event("PENDING")
	}
	stacktest.Eventually(t, "PostgreSQL's statistics know of them", func() bool {
		c := b.status()
		published := c.Events[event.Published]
		return c.PublishedIsEstimated && c.Events[event.Pending] == 7 && published > many*9/10 && published < many*11/10
	})
}

// relay returns a Scanner for the outbox.
func (b *bench) relay() *scanner.Scanner {
	b.tb.Helper()
	pool, err := pgxpool.ParseConfig(b.url)
	if err != nil {
		b.tb.Fatal(err)
	}
	db, err := scanner.OpenDatabase(b.tb.Context(), pool, false)
	if err != nil {
		b.tb.Fatal(err)
	}
	b.tb.Cleanup(db.Close)
	relay := scanner.New(db, scanner.Options{Schema: b.schema, Retention: time.Hour})
	return relay
}

func TestOrderingKeysThatWait(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	check := func(relay *scanner.Scanner, dead, failed, gauge int64) {
		t.Helper()
		g, err := relay.ReadGauges(t.Context())
		if st := b.status(); err != nil || st.KeysHeldByDead != dead || st.KeysHeldByFailed != failed || g.KeysHeldByDead != gauge {
			t.Errorf("%d keys wait for a DEAD event, %d for a FAILED one, gauge %d, %v; want %d, %d, %d", st.KeysHeldByDead, st.KeysHeldByFailed,
				g.KeysHeldByDead, err, dead, failed, gauge)
		}
	}
	relay := b.relay()
	for _, key := range []string{"1", "2", "3"} {
		b.ordered(key, "DEAD")
	}
	b.ordered("4", "FAILED")
	check(relay, 0, 0, 0) // nothing follows them
	for _, key := range []string{"1", "2", "4", "5"} {
		b.held(key)
	}
	check(relay, 2, 1, 2)
	b.exec("update events set holds_key = false where status = 'DEAD'") // as a relay with --after-dead=continue does
	check(relay, 0, 1, 0)
}

// While the whole outbox is paused the relay claims nothing, so events stay where they are.
func TestEventsOfAPausedOutboxAreNotLate(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.event("PENDING")
	b.event("PENDING", "bulk", "true")
	b.rejected()
	b.ordered("k", "FAILED", "available_at", "now() - interval '1 hour'")
	b.held("k")
	b.event("PENDING", "available_at", "'infinity'")
	b.event("DEAD")
	b.exec("select pause(null, 'why')")
	s := b.status()
	if s.PausedEvents != 5 || s.BulkEvents+s.RejectedEvents != 0 || s.NeverDue != 1 ||
		s.OldestPendingAgeSeconds != nil || s.OldestBulkAgeSeconds != nil || s.NextDueSeconds != nil {
		t.Errorf("paused: %+v", s)
	}
	b.exec("select resume(null, 'why')")
	s = b.status()
	if s.PausedEvents != 0 || s.BulkEvents != 1 || s.RejectedEvents != 1 ||
		s.OldestPendingAgeSeconds == nil || s.OldestBulkAgeSeconds == nil || s.NextDueSeconds == nil || *s.NextDueSeconds > -3600 {
		t.Errorf("resumed: %+v", s)
	}
}

func TestStatusNamesTheOwner(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	for _, name := range []string{"host/1", "host/2"} {
		if _, err := b.connect().Exec(t.Context(), "select set_config('application_name', $1, false)", sql.ApplicationName(b.schema, name)); err != nil {
			t.Fatal(err)
		}
	}
	if s := b.status(); s.Owner != nil || len(s.Relays) != 2 {
		t.Errorf("%+v, %+v", s.Owner, s.Relays)
	}
	const promise = "select setval('heartbeat', (extract(epoch from now() + $1::text::interval) * 1000)::bigint)"
	b.exec("insert into owner (term, instance, since) values (7, 'host/2', now() - interval '1 day')")
	b.exec(promise, "1 hour")
	if s := b.status(); s.Owner.Name != "host/2" || s.Owner.OverdueSeconds > 0 || time.Since(s.Owner.Since) < 23*time.Hour || s.Relays[0].IsOwner || !s.Relays[1].IsOwner {
		t.Errorf("%+v, %+v", s.Owner, s.Relays)
	}
	b.exec(promise, "-2 hours")
	if s := b.status(); s.Owner.OverdueSeconds < 2*3600 {
		t.Errorf("%+v", s.Owner)
	}
}

// A hot standby can't read the table owner, because it is unlogged.
//
//test:slow starts a primary and a standby
func TestStatusOnAHotStandby(t *testing.T) {
	t.Parallel()
	primary, standby := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true}), stacktest.StartServers(t, stack.Options{NoRabbitMQ: true})
	b := &bench{tb: t, url: primary.DatabaseURL}
	b.conn = b.connect()
	if err := sql.Migrate(t.Context(), b.conn, "outbox", nil); err != nil {
		t.Fatal(err)
	}
	b.exec("select outbox.enqueue('order', '1', 'order.placed', '{}'); insert into outbox.owner (term, instance) values (1, 'host/1')")
	if err := standby.MakeStandbyOf(t.Context(), primary); err != nil {
		t.Fatal(err)
	}
	b.url = standby.DatabaseURL
	s, err := ReadStatus(t.Context(), b.connect(), "outbox")
	if err != nil || !s.IsHotStandby || s.Owner != nil || s.Events[event.Pending] != 1 {
		t.Errorf("%+v, %v", s, err)
	}
}
