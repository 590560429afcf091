package scanner

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// While a transaction stays open, vacuum can't remove the index entries of events that were published since. Statements that run often must
// not read these entries. The test has its own server, because claims read more of the index when the transaction of another test ends.
func TestOldSnapshotMakesNothingSlower(t *testing.T) {
	t.Parallel()
	table := tableIn(t, stacktest.StartServers(t, stack.Options{NoRabbitMQ: true}).DatabaseURL)
	tx, err := table.connect().BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	if err == nil {
		_, err = tx.Exec(t.Context(), "select")
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	// This transaction stays open, and could still insert events.
	if _, err := table.connect().Exec(t.Context(), "begin; select pg_current_xact_id()"); err != nil {
		t.Fatal(err)
	}

	const dead = 20_000
	named := *table
	named.url += "&application_name=scanner"
	o := defaults()
	o.Lease = time.Second // claimed due events are in the events_due index at the end of their lease
	s := named.scanner(o)
	published := event.Mark{Status: event.Published}
	table.insert(dead)
	table.insert(dead, "available_at", "now() + interval '1 microsecond'")
	for left := 2 * dead; left > 0; {
		fresh, _ := table.claimFresh(s, plenty)
		due := table.claimDue(s, false)
		table.mark(s, fresh, published)
		table.mark(s, due, published)
		left -= len(fresh.Events) + len(due.Events)
	}
	if _, _, err := s.ClaimFresh(t.Context(), true, plenty); err != nil { // searches from the start of the index, as a scan does
		t.Fatal(err)
	}
	// A session updates these statistics at the latest when it ends. PostgreSQL 14 needs a moment longer, because a separate process
	// collects them, so wait until they no longer change.
	read := func() int {
		table.eventually("the scanner's sessions have ended", func() bool {
			return one[int](table, "select count(*) from pg_stat_activity where datname = current_database() and application_name = 'scanner'") == 0
		})
		entries := func() int {
			return one[int](table, `select sum(idx_tup_read) from pg_stat_user_indexes where indexrelname in ('events_fresh', 'events_due')`)
		}
		n := entries()
		table.eventually("the statistics are complete", func() bool {
			before := n
			time.Sleep(time.Second)
			n = entries()
			return n == before
		})
		return n
	}
	time.Sleep(o.Lease + 2*lookbackMargin)
	table.claimFresh(s, plenty)
	s.pool.Reset()
	before := read()
	table.insert(1)
	rung, _, err := s.ClaimNotified(t.Context(), plenty)
	if err != nil || len(rung.Events) != 1 {
		t.Fatalf("claimed %d events, %v", len(rung.Events), err)
	}
	table.claimFresh(s, plenty)
	table.claimDue(s, false)
	table.claimDue(s, true)
	table.expireLeases(s)
	if _, err := s.ReadGauges(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.Close()
	if n := read() - before; n > dead/10 {
		t.Errorf("%d index entries were read, of which %d are dead", n, 2*dead)
	}
}
