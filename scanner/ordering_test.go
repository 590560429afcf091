package scanner

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func (t *table) release(s *Scanner, keys ...string) int {
	t.tb.Helper()
	released, err := s.Release(t.tb.Context(), keys)
	if err != nil {
		t.tb.Fatal(err)
	}
	return released
}

// sweep runs a whole pass of Sweep, and returns the number of released events.
func (t *table) sweep(s *Scanner) (released int) {
	t.tb.Helper()
	for {
		n, more, err := s.Sweep(t.tb.Context())
		if err != nil {
			t.tb.Fatal(err)
		}
		if released += n; !more {
			return released
		}
	}
}

// publishAll claims, marks and releases as a relay does, until nothing can be claimed. It returns the sequence numbers in their order.
func (t *table) publishAll(s *Scanner) (published []int64) {
	t.tb.Helper()
	for {
		claim, _ := t.claimNew(s, plenty)
		if len(claim.Events)+len(claim.HeldKeys) == 0 {
			claim = t.claimDue(s, false)
		}
		keys := claim.HeldKeys
		for _, e := range claim.Events {
			keys = append(keys, e.OrderingKey)
		}
		if len(keys) == 0 {
			return published
		}
		published = append(published, sequences(claim.Events)...)
		t.mark(s, claim, event.Mark{Status: event.Published})
		slices.Sort(keys)
		t.release(s, slices.Compact(keys)...)
		if err := s.MoveBookmarks(t.tb.Context()); err != nil {
			t.tb.Fatal(err)
		}
	}
}

// Several relays claim and publish events at the same time, and some attempts fail. Each event must be sent after the one before it was
// published, and none may be left behind, although nothing scans the table from the start.
func TestRelaysKeepTheOrderOfEachKey(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	const relays, writers, keys, each = 4, 4, 10, 400
	group, ctx := errgroup.WithContext(t.Context())
	for range writers {
		conn := table.connect()
		group.Go(func() error {
			for range each {
				if err := insertOrdered(ctx, conn, rand.IntN(keys)); err != nil {
					return err
				}
			}
			return nil
		})
	}
	log := &sentLog{latest: map[string]int64{}, published: map[int64]bool{}}
	for range relays {
		s := table.scanner(defaults())
		group.Go(func() error {
			for ctx.Err() == nil && log.count() < writers*each {
				if err := log.relayOnce(ctx, s); err != nil {
					return err
				}
			}
			return nil
		})
	}
	done := make(chan error, 1)
	go func() { done <- group.Wait() }()
	select {
	case err := <-done:
		if err != nil {
			t.Fatal(err)
		}
	case <-time.After(stacktest.Timeout):
		t.Fatalf("%d of %d events were published; left behind:\n%s", log.count(), writers*each, one[string](table, `select string_agg(
			format('%s %s %s available at %s', ordering_key, sequence, status, available_at), E'\n' order by ordering_key, sequence)
			from outbox.events where published_at is null`))
	}
	for _, problem := range log.problems {
		t.Error(problem)
	}
}

// insertOrdered inserts an event with an ordering key, after it has locked the key, as a service locks its aggregate.
func insertOrdered(ctx context.Context, conn *pgx.Conn, key int) error {
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "select pg_advisory_xact_lock($1)", key); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key)
			values ('test', '1', 'test', '{}', $1)`, fmt.Sprint("key ", key))
		return err
	})
}

// sentLog records in which order events are sent.
type sentLog struct {
	mu        sync.Mutex
	latest    map[string]int64 // sequence number of the latest event that was sent, by ordering key
	published map[int64]bool   // by sequence number
	problems  []string
}

func (l *sentLog) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.published)
}

// send records that an event is sent, and returns a random status for it.
func (l *sentLog) send(e *event.Event) event.Status {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.Sequence < l.latest[e.OrderingKey] {
		l.problems = append(l.problems, fmt.Sprintf("%s: %d was sent after %d", e.OrderingKey, e.Sequence, l.latest[e.OrderingKey]))
	}
	l.latest[e.OrderingKey] = e.Sequence
	switch rand.IntN(20) {
	case 0:
		return event.Failed
	case 1:
		return event.Pending
	}
	l.published[e.Sequence] = true
	return event.Published
}

// relayOnce does what a relay does in one poll: it claims events, sends those of each key one after another, and writes the outcomes.
func (l *sentLog) relayOnce(ctx context.Context, s *Scanner) error {
	limit := Limit{Events: 1 + rand.IntN(50), Bytes: 1 << 20}
	var claim Claim
	var err error
	switch rand.IntN(3) {
	case 0:
		claim, err = s.ClaimNotified(ctx, limit)
	case 1:
		claim, _, err = s.ClaimNew(ctx, false, limit)
	default:
		claim, _, err = s.ClaimDue(ctx, Lane(rand.IntN(2)), false, limit)
	}
	if err != nil {
		return err
	}
	if len(claim.HeldKeys) > 0 {
		if err := releaseAll(ctx, s, claim.HeldKeys); err != nil {
			return err
		}
	}
	if len(claim.Events) == 0 {
		return nil
	}
	var marks []event.Mark
	var keys []string
	failed := map[string]bool{}
	for i := range claim.Events {
		e := &claim.Events[i]
		mark := event.Mark{ID: e.ID, ClaimID: claim.ID, Status: event.Pending, IgnoreAttempt: true}
		if !failed[e.OrderingKey] {
			mark.Status = l.send(e)
			failed[e.OrderingKey] = mark.Status != event.Published
		}
		if mark.Status == event.Failed {
			mark.Delay = time.Duration(rand.IntN(20)) * time.Millisecond
		}
		marks, keys = append(marks, mark), append(keys, e.OrderingKey)
	}
	unmarked, err := s.Mark(ctx, marks)
	if err != nil {
		return err
	}
	for _, err := range unmarked {
		if !isLockTimeout(err) {
			return fmt.Errorf("not marked: %w", err)
		}
	}
	for s.refused.count() > 0 { // another relay stood still while it had locked one of the events
		time.Sleep(10 * time.Millisecond)
		if _, err := s.MarkRefused(ctx); err != nil {
			return err
		}
	}
	s.addBusyKeys(keys...) // much more often than a relay does
	if err := s.MoveBookmarks(ctx); err != nil {
		return err
	}
	return releaseAll(ctx, s, keys)
}

// releaseAll calls Scanner.Release. Release skips events that another session has locked for long. A real relay releases these later, with
// Sweep. This test does not call Sweep, because it would also find events for which a call of Release is missing. Instead,
// releaseAll waits for the lock.
func releaseAll(ctx context.Context, s *Scanner, keys []string) error {
	began := time.Now()
	_, err := s.Release(ctx, keys)
	if err == nil && time.Since(began) > 400*time.Millisecond { // lock_timeout is 500 ms
		_, err = exec(ctx, s.query, s.statements.Release, namedArgs{"ordering_keys": keys, "skip_dead": false})
	}
	return err
}

func TestEventsWaitForEarlierOnesWithTheirKey(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(3, "ordering_key", "'a'")
	table.insert(1, "ordering_key", "'b'")
	table.insert(1)
	table.insert(1, "ordering_key", "''") // the same as null
	first, _ := table.claimNew(s, Limit{Events: 1, Bytes: 1 << 20})
	others, _ := table.claimNew(s, plenty)
	if got := sequences(others.Events); !slices.Equal(got, []int64{4, 5, 6}) || !slices.Equal(others.HeldKeys, []string{"a", "a"}) {
		t.Fatalf("claimed %v beside the first event of key a, and held back %q", got, others.HeldKeys)
	}
	if n := table.release(s, "a"); n != 0 {
		t.Errorf("%d events were released although the first one is in flight", n)
	}

	// A failed event keeps the others waiting, until it is published.
	table.mark(s, first, event.Mark{Status: event.Failed})
	if n := table.release(s, "a"); n != 0 {
		t.Errorf("%d events were released although the first one has to be retried", n)
	}
	retry := table.claimDue(s, false)
	if got := sequences(retry.Events); !slices.Equal(got, []int64{1}) {
		t.Fatalf("claimed %v, want the retry only", got)
	}
	table.mark(s, retry, event.Mark{Status: event.Published})
	if n := table.release(s, "a"); n != 2 {
		t.Errorf("%d events were released, want 2", n)
	}
	if got := sequences(table.claimDue(s, false).Events); !slices.Equal(got, []int64{2, 3}) {
		t.Errorf("claimed %v, want 2 and 3 together", got)
	}
}

func TestWhatFollowsADeadEvent(t *testing.T) {
	t.Parallel()
	for _, continues := range []bool{false, true} {
		t.Run(fmt.Sprint("continue=", continues), func(t *testing.T) {
			table := newTable(t)
			o := defaults()
			o.ContinueAfterDead = continues
			s := table.scanner(o)
			table.insert(1, "ordering_key", "'a'")
			first, _ := table.claimNew(s, plenty)
			table.insert(1, "ordering_key", "'a'")
			table.claimNew(s, plenty)
			table.mark(s, first, event.Mark{Status: event.Dead})
			if n := table.release(s, "a"); (n == 1) != continues {
				t.Errorf("%d events were released", n)
			}
			if !continues {
				table.exec("select outbox.discard(array(select id from outbox.events where status = 'DEAD'), 'test')")
			}
			if got := sequences(table.claimDue(s, false).Events); !slices.Equal(got, []int64{2}) {
				t.Errorf("claimed %v, want 2", got)
			}
		})
	}
}

// A scheduled event keeps others waiting only when it is due, and a redelivered event is sent before later ones that were not sent yet.
func TestScheduledAndRedeliveredEventsTakeTheirPlace(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(1, "ordering_key", "'a'", "available_at", "now() + interval '1 hour'")
	table.insert(1, "ordering_key", "'a'")
	second, _ := table.claimNew(s, plenty)
	if got := sequences(second.Events); !slices.Equal(got, []int64{2}) {
		t.Fatalf("claimed %v although only 1 is scheduled for later", got)
	}
	table.mark(s, second, event.Mark{Status: event.Published})
	table.exec("update outbox.events set available_at = now(), ordered_from = now() where sequence = 1") // now it is due
	table.insert(1, "ordering_key", "'a'")
	if claim, _ := table.claimNew(s, plenty); len(claim.Events) > 0 {
		t.Fatalf("claimed %v, although 1 is due", sequences(claim.Events))
	}
	table.exec("select outbox.redeliver(array(select id from outbox.events where sequence = 2), 'test')")
	if got := table.publishAll(s); !slices.Equal(got, []int64{1, 2, 3}) {
		t.Errorf("published %v, want the scheduled event, the redelivered one, and then the new one", got)
	}
}

// With a rate, a DEAD event may be sent again only after a while. Later events with its key must not overtake it.
func TestEventSentAgainLaterIsNotOvertaken(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(1)
	table.insert(1, "ordering_key", "'a'")
	first, _ := table.claimNew(s, plenty)
	table.insert(1, "ordering_key", "'a'")
	table.claimNew(s, plenty)
	table.mark(s, first, event.Mark{Status: event.Dead})
	table.exec("select outbox.redeliver(array(select id from outbox.events where status = 'DEAD' order by sequence), 'test', rate => 0.001)")
	if n := one[int](table, "select count(*) from outbox.events where sequence = 2 and available_at > now() + interval '10 minutes'"); n != 1 {
		t.Fatal("the DEAD event is not scheduled for later")
	}
	if n := table.release(s, "a") + table.sweep(s); n != 0 {
		t.Errorf("%d events were released", n)
	}
}

// Without a lock on the aggregate, transactions that overlap have no order: the relay does not wait for the one that is still open.
func TestOpenTransactionKeepsNobodyWaiting(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	open, err := table.connect().Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	const insert = `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key) values ('test', '1', 'test', '{}', 'a')`
	if _, err := open.Exec(t.Context(), insert); err != nil {
		t.Fatal(err)
	}
	table.exec(insert)
	second, _ := table.claimNew(s, plenty)
	if got := sequences(second.Events); !slices.Equal(got, []int64{2}) {
		t.Fatalf("claimed %v while the transaction with event 1 was open, want 2", got)
	}
	table.mark(s, second, event.Mark{Status: event.Published})
	if err := open.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	if first, _ := table.claimNew(s, plenty); !slices.Equal(sequences(first.Events), []int64{1}) {
		t.Errorf("claimed %v after the commit, want 1", sequences(first.Events))
	}
}
