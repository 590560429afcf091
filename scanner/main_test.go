package scanner

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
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

// connect opens a session, and executes statements in it. The session ends with the test.
func (t *table) connect(statements ...string) *pgx.Conn {
	t.tb.Helper()
	conn, err := pgx.Connect(t.tb.Context(), t.url)
	if err != nil {
		t.tb.Fatal(err)
	}
	t.tb.Cleanup(func() { _ = conn.Close(context.Background()) })
	t.execIn(conn, strings.Join(statements, ";"))
	return conn
}

func (t *table) execIn(conn *pgx.Conn, sql string) {
	t.tb.Helper()
	if _, err := conn.Exec(t.tb.Context(), sql); err != nil {
		t.tb.Fatalf("%s: %v", sql, err)
	}
}

func defaults() Options {
	return Options{MaxEventBytes: 512 << 20, Schema: "outbox", Lease: time.Minute, Instance: "here/1", Retention: 72 * time.Hour}
}

func (t *table) scanner(o Options) *Scanner { return t.scannerWith(false, o) }

func (t *table) scannerWith(behindPooler bool, o Options) *Scanner {
	t.tb.Helper()
	pool, err := connection.ParseDatabaseURL(t.url)
	if err != nil {
		t.tb.Fatal(err)
	}
	db, err := OpenDatabase(t.tb.Context(), pool, behindPooler)
	if err != nil {
		t.tb.Fatal(err)
	}
	t.tb.Cleanup(db.Close)
	s := New(db, o)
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

// one returns the result of a query with one row and one column.
func one[T any](t *table, sql string, args ...any) (value T) {
	t.tb.Helper()
	if err := t.pool.QueryRow(t.tb.Context(), sql, args...).Scan(&value); err != nil {
		t.tb.Fatalf("%s: %v", sql, err)
	}
	return value
}

// enqueue is a statement that inserts one event.
const enqueue = "select outbox.enqueue('test', 1, 'test.event', '{}')"

// owner is a relay during one term.
type owner struct {
	*Scanner
	tb       testing.TB
	frontier Frontier
	request  Request // for each claim; its limits are high
}

// own lets a new relay take the outbox over.
func (t *table) own() *owner { return t.ownWith(t.scanner(defaults()), FirstTerm()) }

func (t *table) ownWith(s *Scanner, term Term) *owner {
	t.tb.Helper()
	stacktest.Eventually(t.tb, "the takeover succeeds", func() bool {
		previous, err := s.ReadOwner(t.tb.Context())
		check(t.tb, err)
		ok, err := s.TakeOver(t.tb.Context(), previous, term, time.Minute)
		check(t.tb, err)
		return ok
	})
	return &owner{Scanner: s, tb: t.tb, request: Request{
		CommonArgs: CommonArgs{Term: term, LookAhead: 1000 * time.Hour},
		MaxEvents:  2000, MaxBytes: 1 << 30, AloneAfter: 2, MaxTakeovers: 5,
	}}
}

func (o *owner) tryClaim(search Search) (Claim, error) {
	r := o.request
	r.Search = search
	return o.Claim(o.tb.Context(), &o.frontier, &r)
}

func (o *owner) claim(search Search) Claim {
	o.tb.Helper()
	claim, err := o.tryClaim(search)
	check(o.tb, err)
	return claim
}

// mustClaim claims events, and checks their sequence numbers.
func (o *owner) mustClaim(search Search, want ...int64) Claim {
	o.tb.Helper()
	claim := o.claim(search)
	var got []int64
	for i := range claim.Events {
		got = append(got, claim.Events[i].Sequence)
	}
	if !slices.Equal(got, want) {
		o.tb.Fatalf("claimed %v, want %v", got, want)
	}
	return claim
}

var (
	published = Mark{Status: event.Published, WaitsFor: ForNothing}
	dead      = Mark{Status: event.Dead, WaitsFor: ForOperator, HoldsKey: true}
)

// mark gives all events of a claim the same mark, and returns the errors of those that were not changed.
func (o *owner) mark(claim Claim, mark Mark) map[uuid.UUID]error {
	o.tb.Helper()
	var marks []*Mark
	for i := range claim.Events {
		mark.ID, mark.ClaimID, mark.ConfirmedAt = claim.Events[i].ID, claim.ID, time.Now()
		marks = append(marks, new(mark))
	}
	unmarked, err := o.Mark(o.tb.Context(), o.request.Term, marks)
	check(o.tb, err)
	return unmarked
}

// markAll claims and marks events until a claim finds none, and returns their number.
func (o *owner) markAll(search Search, mark Mark) (n int) {
	o.tb.Helper()
	for claim := o.claim(search); len(claim.Events) > 0; claim = o.claim(search) {
		n += len(claim.Events) - len(o.mark(claim, mark))
	}
	return n
}

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
