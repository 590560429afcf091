package sql_test

import (
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestFirstSeenIsTrueOnceForEachConsumer(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	id := uuid.NewString()
	for _, test := range []struct {
		consumer string
		first    bool
	}{{"billing", true}, {"billing", false}, {"stock", true}, {"stock", false}} {
		if got := one[bool](t, conn, "select outbox.first_seen($1, $2)", test.consumer, id); got != test.first {
			t.Errorf("%s: %v", test.consumer, got)
		}
	}
}

// If two transactions ask for the same event, the second waits until the first has ended.
func TestFirstSeenWaitsForTheOtherTransaction(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t)
	a, b, look := open(t, url), open(t, url), open(t, url)
	if err := sql.Migrate(t.Context(), a, "outbox", nil); err != nil {
		t.Fatal(err)
	}
	for _, end := range []string{"commit", "rollback"} {
		id := uuid.NewString()
		exec(t, a, "begin")
		if !one[bool](t, a, "select outbox.first_seen('billing', $1)", id) {
			t.Fatal("not the first")
		}
		answer := make(chan bool, 1)
		go func() {
			var first bool
			if err := b.QueryRow(t.Context(), "select outbox.first_seen('billing', $1)", id).Scan(&first); err != nil {
				t.Error(err)
			}
			answer <- first
		}()
		waitUntilBlocked(t, look, b)
		exec(t, a, end)
		if first := <-answer; first != (end == "rollback") {
			t.Errorf("after the other's %s: %v", end, first)
		}
	}
}

func waitUntilBlocked(t *testing.T, look, blocked *pgx.Conn) {
	t.Helper()
	stacktest.Eventually(t, "it waits", func() bool {
		return one[bool](t, look, "select cardinality(pg_blocking_pids($1)) > 0", blocked.PgConn().PID())
	})
}

func TestIsLatest(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	for _, test := range []struct {
		consumer, kind, id string
		sequence           int64
		latest             bool
	}{
		{"billing", "order", "1", 5, true},
		{"billing", "order", "1", 4, false},
		{"billing", "order", "1", 5, false},
		{"billing", "order", "2", 4, true},
		{"billing", "cart", "1", 4, true},
		{"stock", "order", "1", 4, true},
		{"billing", "order", "1", 6, true},
		{"billing", "order", "1", 5, false},
	} {
		got := one[bool](t, conn, "select outbox.is_latest($1, 'shop', $2, $3, $4)", test.consumer, test.kind, test.id, test.sequence)
		if got != test.latest {
			t.Errorf("%+v: %v", test, got)
		}
	}
}

func TestIsLatestKeepsSourcesApart(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	for _, test := range []struct {
		source   any
		sequence int64
		latest   bool
	}{{"eu", 9, true}, {"us", 5, true}, {"eu", 6, false}, {"us", 6, true}, {nil, 2, true}, {"", 1, false}} {
		if got := one[bool](t, conn, "select outbox.is_latest('billing', $1, 'order', '42', $2)", test.source, test.sequence); got != test.latest {
			t.Errorf("%+v: %v", test, got)
		}
	}
}

func TestFailuresAreCountedUntilForgotten(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	id, other := uuid.NewString(), uuid.NewString()
	const count = "select outbox.count_failure('billing', $1, $2)"
	for want := 1; want <= 3; want++ {
		if got := one[int](t, conn, count, id, "no such account"); got != want {
			t.Errorf("attempt %d is counted as %d", want, got)
		}
	}
	if got := one[int](t, conn, count, other, "no such account"); got != 1 {
		t.Errorf("another event's first attempt is counted as %d", got)
	}
	exec(t, conn, "select outbox.forget_failures('billing', $1)", id)
	if got := one[int](t, conn, count, id, "no such account"); got != 1 {
		t.Errorf("forgotten, and counted as %d", got)
	}
}

func TestEventThatIsGivenUpHasAllItsAttemptsAgain(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	const event = "'billing', '0191e9a0-0000-7000-8000-000000000001'"
	const crash = "select outbox.begin_attempt(" + event + ", gen_random_uuid())"
	const state = "select concat_ws(' ', attempts, is_given_up, last_error, queue) from outbox.inbox_failures"
	for _, step := range []struct{ call, want string }{
		{"give_up(" + event + ", null)", "1 t "},
		{"count_failure(" + event + ", 'first')", "1 f first"},
		{"count_failure(" + event + ", 'second')", "2 f second"},
		{"give_up(" + event + ", 'last', 'invoices')", "2 t last invoices"},
		{"give_up(" + event + ", 'last', 'invoices')", "2 t last invoices"},
		{"count_failure(" + event + ", 'again')", "1 f again"},
	} {
		exec(t, conn, "select outbox."+step.call)
		if got := one[string](t, conn, state); got != step.want {
			t.Errorf("after %s: %q, want %q", step.call, got, step.want)
		}
	}

	exec(t, conn, crash+"; "+crash+"; select outbox.give_up("+event+", 'the process died')")
	if crashes := one[int](t, conn, crash); crashes != 0 {
		t.Errorf("%d crashes are still counted", crashes)
	}
	if prefetch := one[int](t, conn, "select outbox.prefetch_after_crash('billing')"); prefetch != 1 {
		t.Errorf("the prefetch is %d, although no failing event is in the queue", prefetch)
	}
}

func TestRetriesBackOffUntilTheEventIsGivenUp(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	const event = "'billing', '0191e9a0-0000-7000-8000-000000000001'"
	for _, longest := range []float64{1, 2, 4, 8, 16, 32, 64, 128, 256} {
		if crashes := one[int](t, conn, "select outbox.begin_attempt("+event+", gen_random_uuid())"); crashes != 0 {
			t.Errorf("%d failed attempts are taken for crashes", crashes)
		}
		if delay := one[float64](t, conn, "select outbox.retry_or_give_up("+event+", 'why')"); delay < longest/2 || delay > longest {
			t.Errorf("the delay is %g s, want %g to %g", delay, longest/2, longest)
		}
	}
	if delay := one[*float64](t, conn, "select outbox.retry_or_give_up("+event+", 'last', 'invoices')"); delay != nil {
		t.Errorf("the tenth failure has a delay of %g s", *delay)
	}
	const state = "select concat_ws(' ', attempts, is_given_up, last_error, queue) from outbox.inbox_failures"
	if got, want := one[string](t, conn, state), "10 t last invoices"; got != want {
		t.Errorf("after the tenth failure: %q, want %q", got, want)
	}

	exec(t, conn, "update outbox.inbox_failures set attempts = 5000, is_given_up = false")
	if delay := one[float64](t, conn, "select outbox.retry_or_give_up("+event+", 'why', max_attempts => 10000)"); delay < 150 || delay > 300 {
		t.Errorf("after many failures the delay is %g s, want 150 to 300", delay)
	}
}

// A migration grants nothing, so give_up must not need a privilege that consumers of version 1 lack.
func TestConsumerOfTheFirstVersionMayGiveUpAndPrune(t *testing.T) {
	t.Parallel()
	conn := firstVersion(t)
	exec(t, conn, `grant usage on schema outbox to pg_monitor; grant select, insert, delete on outbox.inbox to pg_monitor;
		grant select, insert, update, delete on outbox.inbox_sequences, outbox.inbox_failures, outbox.inbox_attempts to pg_monitor`)
	migrate(t, conn, "outbox")
	exec(t, conn, "set role pg_monitor; select outbox.give_up('billing', gen_random_uuid(), 'why')")
	if deleted := one[int](t, conn, "select outbox.prune_inbox('billing')"); deleted != 0 {
		t.Errorf("%d new rows were deleted", deleted)
	}
	exec(t, conn, "update outbox.inbox_failures set failed_at = now() - interval '31 days'")
	if deleted := one[int](t, conn, "select outbox.prune_inbox('billing')"); deleted != 1 {
		t.Errorf("%d old rows were deleted", deleted)
	}
}

func TestPruneInboxGoesBatchByBatchAndSparesTheYoung(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	exec(t, conn, `
		insert into outbox.inbox select 'billing', gen_random_uuid(), now() - n * interval '1 day' from generate_series(0, 99) n;
		insert into outbox.inbox_sequences select 'billing', 'shop', 'order', n, n, now() - n * interval '1 day' from generate_series(0, 49) n;
		insert into outbox.inbox_failures
			select 'billing', gen_random_uuid(), 1, now() - n * interval '1 day', 'why' from generate_series(0, 39) n`)
	if deleted := one[int](t, conn, "select outbox.prune_inbox('stock', interval '1 day')"); deleted != 0 {
		t.Errorf("%d rows of another consumer were deleted", deleted)
	}
	const old = "select (select count(*) from outbox.inbox) || ' ' || (select count(*) from outbox.inbox_sequences) || ' ' || " +
		"(select count(*) from outbox.inbox_failures)"
	for _, step := range []struct {
		deleted int
		left    string
	}{{60 + 19 + 9, "40 31 31"}, {9, "31 31 31"}, {0, "31 31 31"}} {
		deleted := one[int](t, conn, "select outbox.prune_inbox('billing', interval '30 days 1 minute', 60)")
		if left := one[string](t, conn, old); deleted != step.deleted || left != step.left {
			t.Errorf("deleted %d, left %s; want %+v", deleted, left, step)
		}
	}
	if deleted := one[int](t, conn, "select outbox.prune_inbox('billing')"); deleted != 3 {
		t.Errorf("by default 30 days, but %d were deleted", deleted)
	}
}

func TestWaitingForAnotherServiceCostsNoAttempt(t *testing.T) {
	t.Parallel()
	conn, id := migrated(t), uuid.NewString()
	const (
		wait = "select outbox.retry_when_available('billing', $1, 'down')"
		fail = "select outbox.count_failure('billing', $1, 'wrong')"
		row  = `select concat_ws(' ', attempts, last_error, queue, case when is_given_up then 'given up' end,
			case when waiting_since = failed_at then 'begins' when waiting_since < failed_at then 'waits' end,
			(select 'running' from outbox.inbox_attempts)) from outbox.inbox_failures`
	)
	for i, step := range []struct{ statement, want string }{
		{wait, "0 down begins"},
		{"select outbox.begin_attempt('billing', $1, gen_random_uuid())", "0 down begins running"},
		{wait, "0 down waits"},
		{fail, "1 wrong"},
		{wait, "1 down begins"},
		{fail, "2 wrong"},
		{wait, "2 down begins"},
		{"select outbox.give_up('billing', $1, 'poison', 'invoices')", "2 poison invoices given up"},
		{wait, "0 down begins"},
	} {
		stacktest.Exec(t, conn, step.statement, id)
		if got := one[string](t, conn, row); got != step.want {
			t.Errorf("step %d: got %q, want %q", i, got, step.want)
		}
	}
	exec(t, conn, "begin") // so that now() stays the same
	for waited, longest := range map[string]float64{"0 s": 1, "6 s": 6, "30 days": 20} {
		stacktest.Exec(t, conn, "update outbox.inbox_failures set waiting_since = now() - $1::text::interval", waited)
		if delay := one[float64](t, conn, wait, id); delay < longest/2 || delay > longest {
			t.Errorf("after %s the delay is %g s", waited, delay)
		}
	}
}

func TestFailureIsFoundByItsKeyIfTheStatisticsDoNotKnowTheConsumer(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	exec(t, conn, `begin;
		insert into outbox.inbox_failures select 'old', gen_random_uuid(), 1, now(), '' from generate_series(1, 5000);
		analyze outbox.inbox_failures;
		insert into outbox.inbox_failures select 'new', gen_random_uuid(), 1, now(), '' from generate_series(1, 3000);
		delete from outbox.inbox_failures where consumer = 'new' and event_id = md5('')::uuid;
		select outbox.forget_failures('new', gen_random_uuid())`)
	const reads = "select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables where relname = 'inbox_failures'"
	if n := one[int](t, conn, reads); n > 0 {
		t.Errorf("read %d rows", n)
	}
}
