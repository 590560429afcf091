package sql_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// listen returns a function that returns the schemas in the notifications since its last call.
func listen(t *testing.T, url string) (received func() []string) {
	t.Helper()
	conn := open(t, url)
	exec(t, conn, "listen "+sql.Channel)
	return func() (schemas []string) {
		t.Helper()
		exec(t, conn, "notify "+sql.Channel+", 'up to here'")
		for {
			n, err := conn.WaitForNotification(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if n.Payload == "up to here" {
				return schemas
			}
			schema, _, _ := strings.Cut(n.Payload, "\n")
			schemas = append(schemas, schema)
		}
	}
}

// A writer notifies once for each outbox, however it inserts events. Each notification has another payload, so PostgreSQL merges none.
func TestWriterNotifiesOnce(t *testing.T) {
	t.Parallel()
	writer := migrated(t)
	if err := sql.Migrate(t.Context(), writer, "Other", nil); err != nil {
		t.Fatal(err)
	}
	received := listen(t, writer.Config().ConnString())
	for statements, want := range map[string][]string{
		insert + `, ('order', '2', 'order.placed', '{}');` + insert:                   {"outbox"},
		"select outbox.enqueue('order', '1', 'order.placed', '{}')":                   {"outbox"},
		"set local search_path = '';" + insert:                                        {"outbox"},
		insert + "; set local role pg_monitor":                                        {"outbox"}, // a role without privileges commits
		insert + "; delete from outbox.events":                                        {"outbox"},
		"savepoint s;" + insert + "; rollback to s;" + insert:                         {"outbox"},
		insert + "; savepoint s; set constraints all immediate; rollback to s":        {"outbox"},
		insert + "; set constraints all immediate; truncate outbox.events":            {"outbox"},
		insert + ";" + strings.Replace(insert, "outbox", `"Other"`, 1) + ";" + insert: {"outbox", "Other"},
		"savepoint s;" + insert + "; rollback to s":                                   nil,
		insert + "; set local outbox_relay.notify = false":                            nil,
		"set local outbox_relay.notify = off;" + insert:                               nil,
	} {
		exec(t, writer, "begin;"+statements+"; commit")
		if got := received(); !slices.Equal(got, want) {
			t.Errorf("%s: notifies %q", statements, got)
		}
	}
	rows := pgx.CopyFromRows([][]any{{"order", "1", "order.placed", []byte("{}")}, {"order", "2", "order.placed", []byte("{}")}})
	columns := []string{"aggregate_type", "aggregate_id", "event_type", "payload"}
	if _, err := writer.CopyFrom(t.Context(), pgx.Identifier{"outbox", "events"}, columns, rows); err != nil || len(received()) != 1 {
		t.Errorf("COPY does not notify once: %v", err)
	}
	if n := one[int](t, writer, "select count(*) from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()"); n != 0 {
		t.Errorf("%d advisory locks are left", n)
	}
}

func TestOpenNotifierDoesNotSilenceOthersForLong(t *testing.T) {
	t.Parallel()
	writer := migrated(t)
	stuck, received := open(t, writer.Config().ConnString()), listen(t, writer.Config().ConnString())
	stacktest.Eventually(t, "a writer beside a notifier is silent", func() bool {
		exec(t, stuck, "rollback; begin;"+insert+"; set constraints all immediate")
		exec(t, writer, insert)
		return len(received()) == 0
	})
	stacktest.Eventually(t, "in another second it notifies", func() bool {
		exec(t, writer, insert)
		return len(received()) == 1
	})
}

// A relay that tests a lock sends no notification, so the writer has to.
func TestWriterThatMeetsARelaysTestNotifies(t *testing.T) {
	t.Parallel()
	writer := migrated(t)
	other, received := open(t, writer.Config().ConnString()), listen(t, writer.Config().ConnString())
	const notifierKeys = "((x'6f75746e'::bigint << 32) + generate_series(0, 3))"
	for locks, want := range map[string]int{
		"select pg_advisory_xact_lock" + notifierKeys:        0,
		"select pg_advisory_xact_lock_shared" + notifierKeys: 1,
		"select pg_advisory_xact_lock" + notifierKeys + ", pg_advisory_xact_lock(x'6f757463'::int, 'outbox.commits'::regclass::int)": 1,
	} {
		exec(t, other, "begin;"+locks)
		exec(t, writer, insert)
		if got := received(); len(got) != want {
			t.Errorf("%s: notifies %q", locks, got)
		}
		exec(t, other, "rollback")
	}
}

// The queue has 8 GB, which is too much to fill here, so the test lowers the trigger's limit.
func TestWritersDoNotNotifyWhileTheQueueFillsUp(t *testing.T) {
	t.Parallel()
	writer := migrated(t)
	received := listen(t, writer.Config().ConnString())
	exec(t, writer, one[string](t, writer, "select replace(pg_get_functiondef('outbox.notify_relays'::regproc), '0.25', '0')"))
	exec(t, writer, insert)
	if got := received(); len(got) > 0 || !one[bool](t, writer, "select is_called from outbox.commits") {
		t.Errorf("notifies %q, or has not run the trigger", got)
	}
}

func TestTriggerNeitherFailsNorBlocksACommit(t *testing.T) {
	t.Parallel()
	writer := migrated(t)
	exec(t, writer, "begin;"+insert+"; set transaction read only; commit")
	locker := open(t, writer.Config().ConnString())
	exec(t, locker, "begin; alter sequence outbox.commits cache 1")
	exec(t, writer, insert)
	exec(t, locker, "rollback")
	exec(t, writer, "drop sequence outbox.commits")
	exec(t, writer, insert)
}
