package sql_test

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// open returns a connection to a database.
func open(t *testing.T, url string) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

func migrated(t *testing.T) *pgx.Conn {
	t.Helper()
	conn := open(t, stacktest.NewDatabase(t))
	if err := sql.Migrate(t.Context(), conn, "outbox", nil); err != nil {
		t.Fatal(err)
	}
	return conn
}

func exec(t *testing.T, conn *pgx.Conn, statement string, args ...any) {
	t.Helper()
	if _, err := conn.Exec(t.Context(), statement, args...); err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
}

func one[T any](t *testing.T, conn *pgx.Conn, query string, args ...any) (value T) {
	t.Helper()
	if err := conn.QueryRow(t.Context(), query, args...).Scan(&value); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return value
}

const insert = `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload) values ('order', '1', 'order.placed', '{}')`

func TestPrintedMigrationsAreWhatMigrateRuns(t *testing.T) {
	t.Parallel()
	for _, schema := range []string{"outbox", `it's "quoted" \ {{.}}`} {
		conn := open(t, stacktest.NewDatabase(t))
		var printed strings.Builder
		if err := sql.PrintMigrations(&printed, schema); err != nil {
			t.Fatal(err)
		}
		exec(t, conn, printed.String())
		err := sql.Migrate(t.Context(), conn, schema, func(line string) {
			if !strings.Contains(line, "is up to date") {
				t.Error(line)
			}
		})
		if err != nil {
			t.Error(err)
		}
	}
}

// With a publication FOR ALL TABLES, which Debezium creates by default, PostgreSQL refuses updates and deletes of tables without a key.
func TestPublicationForAllTables(t *testing.T) {
	t.Parallel()
	conn := open(t, stacktest.NewDatabase(t))
	exec(t, conn, "create publication everything for all tables")
	if err := sql.Migrate(t.Context(), conn, "outbox", nil); err != nil {
		t.Fatal(err)
	}
	const without = `select coalesce(string_agg(c.relname, ' '), '') from pg_class c
		where c.relnamespace = 'outbox'::regnamespace and c.relkind in ('r', 'p')
		  and not exists (select from pg_index where indrelid = c.oid and indisprimary)`
	if names := one[string](t, conn, without); names != "" {
		t.Errorf("tables without a key: %s", names)
	}
}

func TestDefaultIDsAreVersion7AndInOrder(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	exec(t, conn, `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload)
		select 'order', '1', 'order.placed', '{}' from generate_series(1, 5000)`)
	rows, err := conn.Query(t.Context(), "select id from outbox.events order by sequence")
	if err != nil {
		t.Fatal(err)
	}
	ids, err := pgx.CollectRows(rows, pgx.RowTo[[16]byte])
	if err != nil || len(ids) != 5000 {
		t.Fatalf("%d ids, %v", len(ids), err)
	}
	var last []byte // the first 8 bytes of the last id: milliseconds, version, and the fraction of a millisecond
	for _, raw := range ids {
		id := uuid.UUID(raw)
		if id.Version() != 7 || id.Variant() != uuid.RFC4122 {
			t.Fatalf("%s has version %d and variant %s", id, id.Version(), id.Variant())
		}
		seconds, nanoseconds := id.Time().UnixTime()
		at := time.Unix(seconds, nanoseconds)
		if bytes.Compare(id[:8], last) < 0 || time.Since(at).Abs() > time.Minute {
			t.Fatalf("%s is of %s and comes after %x", id, at, last)
		}
		last = id[:8]
	}
}

// The table does not check the length in bytes, because that would slow down every insert. The relay does.
func TestTableRefusesWhatCanNotBeSent(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	long, longest := strings.Repeat("e", 256), strings.Repeat("e", 255)
	for _, test := range []struct {
		column string
		value  any
		fits   bool
	}{
		{"event_type", long, false},
		{"event_type", "", false}, // refused, because RabbitMQ could not route the event
		{"event_type", longest, true},
		{"aggregate_type", long, false},
		{"aggregate_type", longest, true},
		{"aggregate_id", long, false},
		{"aggregate_id", "", true},
		{"routing_key", long, false},
		{"routing_key", "", true},
		{"routing_key", longest, true},
		{"exchange", long, false},
		{"exchange", "", true},
		{"content_type", long, false},
		{"content_type", longest, true},
		{"headers", `[]`, false},
		{"headers", `"text"`, false},
		{"headers", `null`, true},
		{"headers", `{"a": [1, {"b": null}]}`, true},
		{"status", "SENT", false},
		{"payload", nil, false},
		{"payload", `{"a":`, false},
		{"payload", `{"a": "\u0000"}`, true}, // the type json accepts this, jsonb does not
	} {
		event := map[string]any{"aggregate_type": "order", "aggregate_id": "1", "event_type": "order.placed", "payload": "{}"}
		event[test.column] = test.value
		var columns []string
		var values []any
		for column, value := range event {
			columns, values = append(columns, column), append(values, value)
		}
		marks := []string{"$1", "$2", "$3", "$4", "$5"}[:len(columns)]
		_, err := conn.Exec(t.Context(), "insert into outbox.events ("+strings.Join(columns, ", ")+") values ("+strings.Join(marks, ", ")+")",
			append([]any{pgx.QueryExecModeExec}, values...)...)
		if fits := err == nil; fits != test.fits {
			t.Errorf("%s = %.20q: %v", test.column, test.value, err)
		}
	}
}

func TestWaitsForFollowsAStatusThatIsSetByHand(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	exec(t, conn, insert)
	for _, test := range []struct{ set, want string }{
		{"published_at = now()", "refused"},
		{"status = 'PUBLISHED'", "refused"},
		{"status = 'SENT'", "refused"},
		{"status = 'DEAD'", "operator"},
		{"status = 'PENDING'", "time"},
		{"status = 'DISCARDED'", "nothing, finished"},
		{"published_at = now()", "refused"},
		{"status = 'FAILED'", "time"},
		{"status = 'PUBLISHED', published_at = now()", "nothing, finished"},
		{"status = 'PENDING'", "refused"},
		{"status = 'PENDING', published_at = null", "time"},
	} {
		got := "refused"
		_, err := conn.Exec(t.Context(), "update outbox.events set "+test.set)
		if err == nil {
			got = one[string](t, conn, "select waits_for || case when finished_at is null then '' else ', finished' end from outbox.events")
		}
		if got != test.want {
			t.Errorf("%s: %s, %v; want %s", test.set, got, err, test.want)
		}
	}
}

// The relay's frontier relies on this: a transaction gets its id before its first sequence number.
func TestXidComesBeforeTheSequence(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	exec(t, conn, `create function pg_temp.id() returns uuid language plpgsql as $$ begin
		if pg_current_xact_id_if_assigned() is null then raise 'no xid yet'; end if; return gen_random_uuid(); end $$`)
	exec(t, conn, "alter table outbox.events alter id set default pg_temp.id()") // evaluated together with the sequence
	exec(t, conn, insert)
	exec(t, conn, "alter table outbox.events alter redeliveries set default 0")
	for range 10 { // the sequence itself sometimes gets an xid, for example after a checkpoint
		if _, err := conn.Exec(t.Context(), insert); err != nil {
			return
		}
	}
	t.Error("without that default it has one, too: the test shows nothing")
}

func TestEnqueue(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	const id = "0191e9a0-0000-7000-8000-000000000001"
	bare := one[[16]byte](t, conn, `select outbox.enqueue('order', '17', 'order.placed', '{"b":1, "b":2}')`)
	full := one[[16]byte](t, conn, `select outbox.enqueue(aggregate_type => 'order', aggregate_id => '17', event_type => 'order.placed',
		payload => '{}', headers => '{"a": 1}', routing_key => 'key', exchange => '', available_at => now() + interval '1 hour',
		id => '`+id+`', content_type => 'x/y')`)
	if uuid.UUID(full).String() != id || uuid.UUID(bare).Version() != 7 {
		t.Errorf("ids %s and %s", uuid.UUID(bare), uuid.UUID(full))
	}
	const row = `select concat_ws('|', aggregate_type, aggregate_id, event_type, payload, headers, routing_key, exchange, content_type,
		status, attempts, available_at - created_at) from outbox.events where id = $1`
	if got := one[string](t, conn, row, bare); got != `order|17|order.placed|{"b":1, "b":2}|PENDING|0|00:00:00` {
		t.Error(got)
	}
	if got := one[string](t, conn, row, full); got != `order|17|order.placed|{}|{"a": 1}|key||x/y|PENDING|0|01:00:00` {
		t.Error(got)
	}
	if _, err := conn.Exec(t.Context(), `select outbox.enqueue('order', '17', 'order.placed', '{}', id => '`+id+`')`); err == nil {
		t.Error("the same id twice")
	}
	// aggregate_id may have any type that an INSERT accepts.
	for value, want := range map[string]string{"42": "42", "42::bigint": "42", "'" + id + "'::uuid": id, "'x'::varchar": "x"} {
		event := one[[16]byte](t, conn, "select outbox.enqueue('order', "+value+", 'order.placed', '{}')")
		if got := one[string](t, conn, "select aggregate_id from outbox.events where id = $1", event); got != want {
			t.Errorf("aggregate_id %s became %s", value, got)
		}
	}
}
