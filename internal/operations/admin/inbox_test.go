package admin

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

// fail inserts n rows into inbox_failures. Their error is their age, such as "2 hours".
func (b *bench) fail(n int, consumer, state, age string) {
	b.tb.Helper()
	b.exec(`insert into inbox_failures (consumer, event_id, failed_at, last_error, is_given_up, waiting_since)
		select $2, gen_random_uuid(), now() - $4::text::interval, $4, $3 = 'given_up', case when $3 = 'waiting' then now() end
		from generate_series(1, $1::int)`, n, consumer, state, age)
}

// wantFailures reads the status, and checks its consumers.
func (b *bench) wantFailures(want ...string) *Status {
	b.tb.Helper()
	s, err := b.readStatus(b.tb.Context())
	if err != nil {
		b.tb.Fatal(err)
	}
	var got []string
	for _, c := range s.Consumers {
		more := map[bool]string{true: "+"}[c.IsLowerBound]
		got = append(got, fmt.Sprintf("%s %s %d%s (%s)", c.Consumer, c.State, c.Events, more, c.LastError))
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		b.tb.Errorf("got %q, want %q", got, want)
	}
	return s
}

func TestOldFailuresNeitherHideNewOnesNorAreAllRead(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.exec("alter table inbox_failures set (autovacuum_enabled = off); analyze inbox, inbox_failures")
	b.fail(10_000, "billing", StateGivenUp, "1 hour")
	b.fail(1, "billing", StateFailing, "1 second")
	b.exec("insert into inbox select consumer, event_id from inbox_failures")
	b.fail(10_000, "billing", StateGivenUp, "25 hours")
	b.fail(10_000, "billing", StateFailing, "2 hours")
	b.fail(1, "billing", StateWaiting, "2 hours")
	for n := range 60 {
		b.fail(1, fmt.Sprint("abandoned", n), StateFailing, "2 days")
	}
	b.wantFailures("billing given_up 0+ ()", "billing given_up_earlier 1000+ (25 hours)")

	b.fail(1, "billing", StateFailing, "2 minutes")
	b.fail(1, "billing", StateFailing, "1 minute")
	b.fail(3, "billing", StateGivenUp, "1 minute")
	b.fail(1, "stock", StateWaiting, "1 minute")
	const reads = "select sum(seq_tup_read + idx_tup_fetch) from pg_stat_xact_user_tables where relname like 'inbox%'"
	for _, begin := range []string{"begin", "begin; analyze inbox, inbox_failures"} {
		b.exec(begin)
		before := one[int](b, reads)
		b.wantFailures("billing failing 2 (1 minute)", "billing given_up 3+ (1 minute)",
			"billing given_up_earlier 1000+ (25 hours)", "stock waiting 1 (1 minute)")
		if n := one[int](b, reads) - before; n > 6000 {
			t.Errorf("after %q: read %d rows", begin, n)
		}
		b.exec("commit")
	}
}

func TestStatusIsSmallWhateverConsumersWrite(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.exec(`insert into inbox_failures
		select n || repeat('c', 5000), gen_random_uuid(), 1, 'infinity', repeat('e', 50000), false, null, '-infinity'
		from generate_series(1, 200) n`)
	s, err := b.readStatus(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if text, err := json.Marshal(s); err != nil || len(s.Consumers) != 50 || len(text) > 100_000 {
		t.Errorf("%d consumers, %d bytes, %v", len(s.Consumers), len(text), err)
	}
}

func TestStatusDoesNotWaitForALockedInbox(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	if _, err := b.connect().Exec(t.Context(), `begin; lock table "o""ut'box".inbox`); err != nil {
		t.Fatal(err)
	}
	if s := b.wantFailures(); !s.IsInboxLocked || !strings.Contains(s.ConsumersNote, "locked by pid") {
		t.Errorf("%+v", s)
	}
}

func TestOutboxWhoseEventsWerePrunedIsNotOnlyAnInbox(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.exec("select first_seen('billing', gen_random_uuid()); insert into relays (instance, report) values ('host/1', '{}')")
	if b.wantFailures().IsInboxOnly {
		t.Error("nobody would be told that its relay is gone")
	}
}
