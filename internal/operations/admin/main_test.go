package admin

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestMain(m *testing.M) { stacktest.VerifyTestMain(m) }

// bench is the outbox of one test, in its own database.
type bench struct {
	*Outbox
	tb   testing.TB
	url  string
	conn *pgx.Conn
}

// newBench creates a bench. The name of its schema needs quoting.
func newBench(tb testing.TB) *bench {
	tb.Helper()
	b := &bench{tb: tb, url: stacktest.NewDatabase(tb)}
	b.conn = b.connect()
	if err := sql.Migrate(tb.Context(), b.conn, `o"ut'box`, nil); err != nil {
		tb.Fatal(err)
	}
	b.exec(`set search_path = "o""ut'box"`)
	b.Outbox = New(b.conn, `o"ut'box`)
	return b
}

// connect returns a connection that is closed at the end of the test.
func (b *bench) connect() *pgx.Conn {
	b.tb.Helper()
	conn, err := pgx.Connect(b.tb.Context(), b.url)
	if err != nil {
		b.tb.Fatal(err)
	}
	b.tb.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

func (b *bench) exec(sql string, args ...any) {
	b.tb.Helper()
	if _, err := b.conn.Exec(b.tb.Context(), sql, args...); err != nil {
		b.tb.Fatalf("%s: %v", sql, err)
	}
}

// one returns the result of a query with one row and one column.
func one[T any](b *bench, sql string, args ...any) (value T) {
	b.tb.Helper()
	if err := b.conn.QueryRow(b.tb.Context(), sql, args...).Scan(&value); err != nil {
		b.tb.Fatalf("%s: %v", sql, err)
	}
	return value
}

// event inserts an event with a status, and returns its id. columnsAndValues has further columns, each followed by its value as SQL.
func (b *bench) event(status string, columnsAndValues ...string) uuid.UUID {
	b.tb.Helper()
	has := map[string]string{
		"aggregate_type": "'order'", "aggregate_id": "'1'", "event_type": "'order.placed'", "payload": "'{}'", "status": "'" + status + "'",
	}
	switch status {
	case "PUBLISHED":
		has["waits_for"], has["published_at"], has["finished_at"] = "'nothing'", "now()", "now()"
	case "FAILED":
		has["waits_for"], has["available_at"] = "'time'", "now() + interval '1 hour'"
	case "DEAD":
		has["waits_for"] = "'operator'"
	case "DISCARDED":
		has["waits_for"], has["finished_at"] = "'nothing'", "now()"
	}
	for i := 0; i < len(columnsAndValues); i += 2 {
		has[columnsAndValues[i]] = columnsAndValues[i+1]
	}
	if has["ordering_key"] != "" && has["waits_for"] != "" && has["waits_for"] != "'nothing'" {
		has["holds_key"] = "true"
	}
	columns := slices.Sorted(maps.Keys(has))
	values := make([]string, len(columns))
	for i, column := range columns {
		values[i] = has[column]
	}
	var id uuid.UUID
	err := b.conn.QueryRow(b.tb.Context(), "insert into events ("+strings.Join(columns, ", ")+") values ("+
		strings.Join(values, ", ")+") returning id").Scan((*[16]byte)(&id))
	if err != nil {
		b.tb.Fatal(err)
	}
	return id
}
