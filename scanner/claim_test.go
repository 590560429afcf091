package scanner

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// An event may commit after events with higher sequence numbers.
func TestLateCommitIsClaimedWithoutAScan(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	const insert = `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload) values ('test', '1', 'late', '{}')`
	late, err := table.connect().Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := late.Exec(t.Context(), insert); err != nil {
		t.Fatal(err)
	}
	table.insert(100)
	claim, _ := table.claimNew(s, plenty)
	if got := sequences(claim.Events); len(got) != 100 || got[0] != 2 || got[99] != 101 {
		t.Fatalf("claimed %v, want 2 to 101", got)
	}
	for range 3 { // these claims move the frontier above the open transaction's events
		table.insert(1)
		if claim, _ := table.claimNew(s, plenty); len(claim.Events) != 1 {
			t.Fatalf("claimed %v, want one event", sequences(claim.Events))
		}
	}
	if err := late.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	claim, _ = table.claimNew(s, plenty)
	if got := sequences(claim.Events); !slices.Equal(got, []int64{1}) {
		t.Errorf("claimed %v after the late commit, want 1", got)
	}
}

// A transaction may begin and commit after the claim's now() and before its snapshot. The claim must not take its events for scheduled
// ones.
func TestEventsYoungerThanTheClaimsTransactionAreClaimed(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.claimNew(s, plenty) // prepares the statements of the claim
	writer, err := table.connect().Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	exec := func(sql string) {
		t.Helper()
		if _, err := writer.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	exec("lock table outbox.events") // so that the claim waits after its now() and before its snapshot
	claimed := make(chan []int64, 1)
	go func() {
		first, _ := table.claimNew(s, plenty)
		claimed <- sequences(first.Events)
	}()
	table.eventually("the claim waits", func() bool {
		return one[bool](table, "select exists (select from pg_locks where not granted and relation = 'outbox.events'::regclass)")
	})
	const insert = `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, created_at, available_at)
				select 'test', '1', 'test.event', '{}', at, at from `
	// As if inserted by a transaction that began after the claim's. The time is in the future, because a claim that has waited for
	// half a second begins again, with a later now().
	exec(insert + "(select clock_timestamp() + interval '1 minute' as at) later")
	exec(insert + "now() at")
	exec("commit")
	got := <-claimed
	next, _ := table.claimNew(s, plenty)
	if got = append(got, sequences(next.Events)...); !slices.Equal(got, []int64{1, 2}) {
		t.Errorf("claimed %v, want 1 and 2", got)
	}
}

// This checks on a real server what the model in frontier_test.go assumes about PostgreSQL. Transactions have several statements and
// savepoints, and many are rolled back. Two scanners claim only from the frontier.
func TestEveryCommitIsClaimedWithoutAScan(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	const writers, each = 8, 150
	var group errgroup.Group
	for range writers {
		conn := table.connect()
		group.Go(func() error {
			for range each {
				if err := randomTransaction(t.Context(), conn); err != nil {
					return err
				}
			}
			return nil
		})
	}
	written := make(chan error, 1)
	go func() { written <- group.Wait() }()

	var claimed sync.Map
	count := func(s *Scanner) (n int) {
		limit := Limit{Events: 1 + rand.IntN(20), Bytes: 1 << 20}
		claim, _, err := s.ClaimNew(t.Context(), false, limit)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range claim.Events {
			if _, twice := claimed.LoadOrStore(e.ID, true); twice {
				t.Errorf("event %s was claimed twice", e.ID)
			}
		}
		return len(claim.Events)
	}
	one, other := table.scanner(defaults()), table.scanner(defaults())
	for writing := true; writing; {
		select {
		case err := <-written:
			if err != nil {
				t.Fatal(err)
			}
			writing = false
		default:
			count(one)
			count(other)
		}
	}
	for count(one) > 0 {
	}
	var left []int64
	rows, err := table.pool.Query(t.Context(), "select sequence from outbox.events where status = 'PENDING'")
	if err == nil {
		left, err = pgx.CollectRows(rows, pgx.RowTo[int64])
	}
	if err != nil {
		t.Fatal(err)
	}
	if len(left) > 0 {
		t.Errorf("events were passed: %v of frontier %+v", left, one.frontier)
	}
}

func randomTransaction(ctx context.Context, conn *pgx.Conn) error {
	tx, err := conn.Begin(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback(ctx) }()
	for range 1 + rand.IntN(3) {
		inner, err := tx.Begin(ctx) // a savepoint
		if err != nil {
			return err
		}
		if _, err := inner.Exec(ctx, `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload)
			select 'test', '1', 'test.event', '{}' from generate_series(1, $1::int)`, 1+rand.IntN(3)); err != nil {
			return err
		}
		if rand.IntN(5) == 0 {
			err = inner.Rollback(ctx)
		} else {
			err = inner.Commit(ctx)
		}
		if err != nil {
			return err
		}
		time.Sleep(rand.N(5 * time.Millisecond)) // the business logic
	}
	if rand.IntN(5) == 0 {
		return tx.Rollback(ctx)
	}
	return tx.Commit(ctx)
}

func TestClaimKeepsItsLimits(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(5)
	table.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload)
		select 'test', '1', 'large', (select to_json(string_agg(md5(n || '.' || m), '')) from generate_series(1, 3000) m)
		from generate_series(1, 4) n`) // does not compress well
	for _, step := range []struct {
		limit Limit
		want  int
		cut   bool
	}{
		{Limit{Events: 2, Bytes: 1 << 20}, 2, true},
		{Limit{Events: 3, Bytes: 1 << 20}, 3, true},
		{Limit{Events: 10, Bytes: 250_000}, 2, true},
		{Limit{Events: 10, Bytes: 10}, 1, true}, // a single event is always claimed
		{Limit{Events: 10, Bytes: 10}, 1, false},
		{Limit{Events: 10, Bytes: 10}, 0, false},
	} {
		claim, _ := table.claimNew(s, step.limit)
		if len(claim.Events) != step.want || claim.More != step.cut {
			t.Errorf("%+v: %d events, cut %t; want %d, %t", step.limit, len(claim.Events), claim.More, step.want, step.cut)
		}
	}
}

// Logical replication copies the events but not the sequence, which then starts again below their sequence numbers.
func TestSequenceThatBeginsBelowItsEventsIsNoticed(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.claimNew(s, plenty) // connects
	table.exec(`insert into outbox.events (sequence, aggregate_type, aggregate_id, event_type, payload)
		overriding system value values (1000, 'test', '1', 'copied', '{}')`)
	var claimed []int64
	for range 4 {
		claim, _ := table.claimNew(s, plenty)
		claimed = append(claimed, sequences(claim.Events)...)
		table.insert(1)
	}
	if !slices.Equal(claimed, []int64{1000, 1, 2, 3}) {
		t.Errorf("claimed %v, want 1000, 1, 2 and 3", claimed)
	}
}

// The payload arrives unchanged from both columns.
func TestClaimedColumnsWithEachTypeOfPayload(t *testing.T) {
	t.Parallel()
	const given = `{"b": 1e2,  "a":"é", "b": 2}`
	for _, test := range []struct{ column, contentType string }{
		{"payload", "application/json"},
		{"payload_bytes", "application/octet-stream"},
	} {
		t.Run(test.column, func(t *testing.T) {
			t.Parallel()
			table := newTable(t)
			s := table.scanner(defaults())
			table.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, `+test.column+`, content_type, headers, routing_key, exchange)
				values ('order', '17', 'order.placed', $1, null, null, null, null),
				('order', '17', 'order.placed', $1, 'x/y', '{"traceparent": "00-1"}', 'key', '')`, []byte(given))
			claim, _ := table.claimNew(s, plenty)
			if len(claim.Events) != 2 {
				t.Fatalf("claimed %d", len(claim.Events))
			}
			bare, full := claim.Events[0], claim.Events[1]
			if string(bare.Payload) != given {
				t.Errorf("payload %s", bare.Payload)
			}
			if bare.ContentType != test.contentType || bare.Headers != nil || bare.RoutingKey != nil || bare.Exchange != nil {
				t.Errorf("got %+v", bare)
			}
			if full.ContentType != "x/y" || *full.RoutingKey != "key" || *full.Exchange != "" || !strings.Contains(string(full.Headers), "00-1") {
				t.Errorf("got %+v", full)
			}
			if full.Attempt != 1 || full.AggregateType != "order" || full.AggregateID != "17" || full.Type != "order.placed" {
				t.Errorf("got %+v", full)
			}
		})
	}
}

// If the connection is lost during a statement, the method returns an error, and works again later.
func TestLostConnectionIsAnError(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	proxy := stacktest.NewProxy(t, table.url)
	through := *table
	through.url = proxy.URL
	s := through.scanner(defaults())
	for name, statement := range map[string]func() error{
		"fresh": func() error { _, _, err := s.ClaimNew(t.Context(), false, plenty); return err },
		"due":   func() error { _, _, err := s.ClaimDue(t.Context(), TimeLane, false, plenty); return err },
		"mark": func() error {
			_, err := s.Mark(t.Context(), []event.Mark{{Status: event.Published}})
			return err
		},
		"renew":  func() error { return s.RenewLeases(t.Context(), []ClaimedEvent{{}}) },
		"expire": func() error { _, err := s.TakeOver(t.Context(), true); return err },
		"prune":  func() error { _, _, err := s.Prune(t.Context()); return err },
	} {
		table.eventually(name+" works", func() bool { return statement() == nil })
		lock, err := table.connect().Begin(t.Context())
		if err == nil {
			_, err = lock.Exec(t.Context(), "lock table outbox.events in access exclusive mode") // the statements wait for this lock
		}
		if err != nil {
			t.Fatal(err)
		}
		failed := make(chan error, 1)
		go func() { failed <- statement() }()
		table.eventually(name+" waits for the lock", func() bool {
			select {
			case err := <-failed: // some statements wait for only half a second
				t.Logf("%s begins again: %v", name, err)
				go func() { failed <- statement() }()
			default:
			}
			return one[bool](table, "select exists (select from pg_locks where not granted and relation = 'outbox.events'::regclass)")
		})
		proxy.Cut()
		if err := <-failed; err == nil {
			t.Errorf("%s: no error", name)
		}
		if err := lock.Rollback(t.Context()); err != nil {
			t.Fatal(err)
		}
		proxy.Resume(t)
	}
}
