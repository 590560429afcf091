package sql_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestAnswersOfCancel(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	other := open(t, conn.Config().ConnString())
	const tomorrow, set = ", available_at => now() + interval '1 day'", "update outbox.events set "
	const discard = "select outbox.discard(array_agg(id), 'why') from outbox.events"
	for _, test := range []struct{ name, arguments, then, want string }{
		{"scheduled", tomorrow, "", "cancelled"},
		{"scheduled for never", ", available_at => 'infinity'", "", "cancelled"},
		{"scheduled with a key", tomorrow + ", ordering_key => 'k'", "", "cancelled"},
		{"scheduled bulk", tomorrow + ", bulk => true", "", "cancelled"},
		{"scheduled and paused", tomorrow, "select outbox.pause(null, 'why')", "cancelled"},
		{"cancelled before", tomorrow, "select outbox.cancel(id) from outbox.events", "cancelled"},
		{"discarded in time", tomorrow, discard, "cancelled"},
		{"not scheduled", "", "", "too late"},
		{"bulk", ", bulk => true", "", "too late"},
		{"due, perhaps with a lost claim", tomorrow, set + "available_at = now()", "too late"},
		{"discarded when due", ", available_at => '2000-01-01'", discard, "too late"},
		{"inserted before the clock was set back", tomorrow, set + "created_at = available_at", "too late"},
		{"waiting for a full queue", tomorrow, set + "waits_for = 'destination', claimed_at = now()", "too late"},
		{"waiting for a retry", tomorrow, set + "status = 'FAILED', claimed_at = now()", "too late"},
		{"redelivered for later", "", set + `status = 'PUBLISHED', published_at = now();
			select outbox.redeliver(array_agg(id), 'why') from outbox.events;` + set + "available_at = now() + interval '1 day'", "too late"},
		{"deleted", tomorrow, "delete from outbox.events", "unknown"},
	} {
		exec(t, conn, "delete from outbox.events; delete from outbox.pauses")
		id := one[string](t, conn, "select outbox.enqueue('a', '1', 'e', '{}'"+test.arguments+")")
		exec(t, conn, test.then+";")
		exec(t, conn, "begin")
		if got := one[string](t, conn, "select outbox.cancel($1)", id); got != test.want {
			t.Errorf("%s: %s, want %s", test.name, got, test.want)
		}
		if test.want != "cancelled" {
			exec(t, other, "select from outbox.events for update nowait") // the event is neither changed nor locked
		} else if !one[bool](t, conn, `select status = 'DISCARDED' and waits_for = 'nothing' and finished_at is not null
				and jsonb_array_length(timeline) = 1 from outbox.events`) {
			t.Errorf("%s: the event is not discarded", test.name)
		}
		exec(t, conn, "commit")
	}
}

// The event's time comes while cancel waits for another transaction.
func TestCancelReadsTheClockUnderTheLock(t *testing.T) {
	t.Parallel()
	first := migrated(t)
	second := open(t, first.Config().ConnString())
	id := one[string](t, first, "select outbox.enqueue('a', '1', 'e', '{}', available_at => now() + interval '1 second')")
	exec(t, first, "begin; select from outbox.events for update")
	var answer string
	done := make(chan error, 1)
	go func() { done <- second.QueryRow(t.Context(), "select outbox.cancel($1)", id).Scan(&answer) }()
	stacktest.Eventually(t, "the event is due", func() bool {
		return one[bool](t, first, "select available_at < clock_timestamp() from outbox.events")
	})
	exec(t, first, "rollback")
	if err := <-done; err != nil || answer != "too late" {
		t.Errorf("%q, %v", answer, err)
	}
}

func TestCancelledEventNoLongerHoldsItsKey(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	exec(t, conn, `select outbox.enqueue('a', '1', 'e', '{}', ordering_key => 'k');
		update outbox.events set waits_for = 'schedule', holds_key = true, available_at = now() + interval '1 day'`)
	exec(t, conn, "select outbox.cancel(id) from outbox.events")
	if one[bool](t, conn, "select holds_key from outbox.events") {
		t.Error("the event still holds its key")
	}
}

// cancel reads the page of the primary key into which other writers insert, so it can make SERIALIZABLE transactions fail
// (docs/producers.md). That must be the usual serialization failure, after which a repeat works.
func TestSerializableTransactionsWithCancelCanBeRepeated(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	const writers, each = 4, 25
	const schedule = "select outbox.enqueue('order', '1', 'order.reminder', '{}', available_at => now() + interval '1 day')"
	var all errgroup.Group
	for range writers {
		writer := open(t, conn.Config().ConnString())
		last := one[string](t, writer, schedule)
		all.Go(func() error {
			for done := 0; done < each; {
				var next string
				err := pgx.BeginTxFunc(t.Context(), writer, pgx.TxOptions{IsoLevel: pgx.Serializable}, func(tx pgx.Tx) error {
					return tx.QueryRow(t.Context(), schedule+", outbox.cancel($1)", last).Scan(&next, nil)
				})
				if err == nil {
					last, done = next, done+1
				} else if pgErr, ok := errors.AsType[*pgconn.PgError](err); !ok || pgErr.Code != "40001" { // serialization_failure
					return err
				}
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		t.Fatal(err)
	}
	const counts = "select count(*) filter (where status = 'PENDING') || ' of ' || count(*) from outbox.events"
	if got, want := one[string](t, conn, counts), fmt.Sprint(writers, " of ", writers*(each+1)); got != want {
		t.Errorf("%s are PENDING, want %s", got, want)
	}
}
