package sql_test

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
)

// wantError runs statements in one transaction, and fails the test unless their error contains the words that the docs quote.
func wantError(t *testing.T, conn *pgx.Conn, statements, words string) {
	t.Helper()
	if _, err := conn.Exec(t.Context(), statements); err == nil || !strings.Contains(err.Error(), words) {
		t.Errorf("%s: got %v, want an error with %q", statements, err, words)
	}
}

func TestEnqueueNeedsTheTypesOfTheColumns(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	wantError(t, conn, "select outbox.enqueue('order', 1, 'order.placed', to_jsonb(1))", "does not exist")
	wantError(t, conn, "select outbox.enqueue('order', 1, 'order.placed', '{}', headers => json_build_object())", "does not exist")
	exec(t, conn, `create table orders (id int);
		create function announce() returns trigger language plpgsql as $$
		begin perform outbox.enqueue('order', new.id, 'order.placed', to_json(new), headers => jsonb_build_object()); return null; end $$;
		create trigger announce after insert on orders for each row execute function announce();
		insert into orders values (1)`)
	if got := one[string](t, conn, "select payload::text from outbox.events"); got != `{"id":1}` {
		t.Errorf("the payload is %s", got)
	}
}

func TestEventsCanBeRemovedInTheTransactionThatAddedThem(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	const enqueue = "select outbox.enqueue('order', 1, 'order.placed', '{}'); "
	wantError(t, conn, enqueue+"truncate outbox.events", "pending trigger events")
	exec(t, conn, enqueue+"delete from outbox.events")
	exec(t, conn, enqueue+"set constraints outbox.events_notify immediate; truncate outbox.events")
}

func TestPublicationCanListAllTablesButOwner(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	wantError(t, conn, "create publication listed for table outbox.owner", `"owner"`) // PostgreSQL 14 has other words around it
	others := one[string](t, conn, "select string_agg('outbox.' || tablename, ', ') from pg_tables where schemaname = 'outbox' and tablename <> 'owner'")
	exec(t, conn, "create publication listed for table "+others)
}
