package scanner

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestMain(m *testing.M) { stacktest.VerifyTestMain(m) }

// table is the outbox of one test, in its own database.
type table struct {
	tb   testing.TB
	url  string
	pool *pgxpool.Pool
}

func newTable(tb testing.TB) *table {
	tb.Helper()
	return tableIn(tb, stacktest.NewDatabase(tb))
}

func tableIn(tb testing.TB, url string) *table {
	tb.Helper()
	t := &table{tb: tb, url: url}
	conn := t.connect()
	if err := sql.Migrate(tb.Context(), conn, "outbox", nil); err != nil {
		tb.Fatal(err)
	}
	var err error
	if t.pool, err = pgxpool.New(tb.Context(), t.url); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(t.pool.Close)
	return t
}

// connect returns a connection that is closed at the end of the test.
func (t *table) connect() *pgx.Conn {
	t.tb.Helper()
	conn, err := pgx.Connect(t.tb.Context(), t.url)
	if err != nil {
		t.tb.Fatal(err)
	}
	t.tb.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

func defaults() Options {
	return Options{MaxEventBytes: 512 << 20, Schema: "outbox", Lease: time.Minute, MaxAttempts: 20, Retention: 72 * time.Hour}
}

func (t *table) scanner(o Options) *Scanner { return t.scannerWith(DatabaseOptions{}, o) }

func (t *table) scannerWith(dbOptions DatabaseOptions, o Options) *Scanner {
	t.tb.Helper()
	pool, err := connection.ParseDatabaseURL(t.url)
	if err != nil {
		t.tb.Fatal(err)
	}
	db, err := OpenDatabase(t.tb.Context(), pool, dbOptions)
	if err != nil {
		t.tb.Fatal(err)
	}
	t.tb.Cleanup(db.Close)
	s, err := New(db, o)
	if err != nil {
		t.tb.Fatal(err)
	}
	return s
}

func (t *table) exec(sql string, args ...any) {
	t.tb.Helper()
	if _, err := t.pool.Exec(t.tb.Context(), sql, args...); err != nil {
		t.tb.Fatalf("%s: %v", sql, err)
	}
}

// insert inserts n small events in one statement. columnsAndValues has further columns, each followed by its value as SQL.
func (t *table) insert(n int, columnsAndValues ...string) {
	t.tb.Helper()
	columns, values := "", ""
	for i := 0; i < len(columnsAndValues); i += 2 {
		columns += ", " + columnsAndValues[i]
		values += ", " + columnsAndValues[i+1]
	}
	t.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload`+columns+`)
		select 'test', n::text, 'test.event', '{}'`+values+` from generate_series(1, $1) n`, n)
}

// insertDue inserts n events that were scheduled, and whose time has come.
func (t *table) insertDue(n int, columnsAndValues ...string) {
	t.tb.Helper()
	t.insert(n, append(columnsAndValues, "waits_for", "'time'", "due_at", "now()", "ordered_from", "now()")...)
}

// one returns the result of a query with one row and one column.
func one[T any](t *table, sql string, args ...any) (value T) {
	t.tb.Helper()
	if err := t.pool.QueryRow(t.tb.Context(), sql, args...).Scan(&value); err != nil {
		t.tb.Fatalf("%s: %v", sql, err)
	}
	return value
}

// eventually waits until is returns true.
func (t *table) eventually(what string, is func() bool) {
	t.tb.Helper()
	stacktest.Eventually(t.tb, what, is)
}

var plenty = Limit{Events: 10_000, Bytes: 1 << 30}

func (t *table) claimNew(s *Scanner, limit Limit) (Claim, DatabaseState) {
	t.tb.Helper()
	claim, look, err := s.ClaimNew(t.tb.Context(), false, limit)
	if err != nil {
		t.tb.Fatal(err)
	}
	return claim, look
}

// claimDue claims from the first lane that has due events.
func (t *table) claimDue(s *Scanner, suspects bool) Claim {
	t.tb.Helper()
	for lane := range Lane(len(laneNames)) {
		claim, _, err := s.ClaimDue(t.tb.Context(), lane, suspects, plenty)
		if err != nil {
			t.tb.Fatal(err)
		}
		if len(claim.Events)+len(claim.HeldKeys) > 0 {
			return claim
		}
	}
	return Claim{}
}

func (t *table) expireLeases(s *Scanner) []TakenEvent {
	t.tb.Helper()
	expired, err := s.TakeOver(t.tb.Context(), true)
	if err != nil {
		t.tb.Fatal(err)
	}
	return expired.Events
}

// mark marks all events of a claim with the same outcome, and returns the number of those that were not changed.
func (t *table) mark(s *Scanner, claim Claim, outcome event.Mark) int {
	t.tb.Helper()
	var marks []event.Mark
	for _, e := range claim.Events {
		outcome.ID, outcome.ClaimID = e.ID, claim.ID
		marks = append(marks, outcome)
	}
	lost := 0
	for part := range slices.Chunk(marks, 2000) { // as many as a relay marks together, because a statement has a time limit
		unmarked, err := s.Mark(t.tb.Context(), part)
		if err != nil {
			t.tb.Fatal(err)
		}
		lost += len(unmarked)
	}
	return lost
}

func sequences(events []event.Event) []int64 {
	var list []int64
	for _, e := range events {
		list = append(list, e.Sequence)
	}
	return list
}
