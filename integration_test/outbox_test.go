package integration_test

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// outbox is a test's migrated database and vhost.
type outbox struct {
	tb          testing.TB
	databaseURL string
	listenURL   string // empty: databaseURL
	amqpURL     string
	schema      string
	events      string // the table, quoted
	exchange    string
	pool        *pgxpool.Pool // superuser's, for looks and meddling
	binary      string        // of the relays that it starts
	variables   []string      // of their environment, beside what all have
}

func newOutbox(tb testing.TB) *outbox {
	tb.Helper()
	o := newEmptyOutbox(tb, "outbox")
	o.migrate()
	return o
}

// newEmptyOutbox has no tables yet.
func newEmptyOutbox(tb testing.TB, schema string) *outbox {
	tb.Helper()
	return newOutboxAt(tb, stacktest.NewDatabase(tb), schema)
}

// newOutboxAt is for a database that the test has made, and has no tables either.
func newOutboxAt(tb testing.TB, databaseURL, schema string) *outbox {
	tb.Helper()
	o := &outbox{
		tb: tb, databaseURL: databaseURL, amqpURL: stacktest.NewVhost(tb),
		schema: schema, events: pgx.Identifier{schema, "events"}.Sanitize(),
		exchange: "outbox-" + strings.ToLower(rand.Text()[:8]), // the vhost may be shared
		binary:   binary,
	}
	var err error
	if o.pool, err = pgxpool.New(tb.Context(), o.databaseURL); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(o.pool.Close)
	return o
}

func (o *outbox) migrate() {
	o.tb.Helper()
	conn := o.connect()
	defer func() { _ = conn.Close(context.Background()) }()
	if err := sql.Migrate(o.tb.Context(), conn, o.schema, nil); err != nil {
		o.tb.Fatal(err)
	}
}

// connect gives a connection that is closed at the end of the test.
func (o *outbox) connect() *pgx.Conn {
	o.tb.Helper()
	return stacktest.Connect(o.tb, o.databaseURL)
}

func (o *outbox) exec(sql string, args ...any) {
	o.tb.Helper()
	if _, err := o.pool.Exec(o.tb.Context(), sql, args...); err != nil {
		o.tb.Fatalf("%s: %v", sql, err)
	}
}

// count runs a query that gives one number.
func (o *outbox) count(sql string, args ...any) (n int) {
	o.tb.Helper()
	if err := o.pool.QueryRow(o.tb.Context(), sql, args...).Scan(&n); err != nil {
		o.tb.Fatalf("%s: %v", sql, err)
	}
	return n
}

// insert commits n events of a type in one statement, ready at once, and records them.
func (o *outbox) insert(l *ledger, eventType string, n int) {
	o.tb.Helper()
	o.insertDue(l, eventType, n, "now()")
}

// insertDue does so with an expression for available_at, in which n numbers the statement's events from 1.
func (o *outbox) insertDue(l *ledger, eventType string, n int, availableAt string) {
	o.tb.Helper()
	numbers := l.reserve(n)
	rows, err := o.pool.Query(o.tb.Context(), `insert into `+o.events+` (aggregate_type, aggregate_id, event_type, payload, available_at)
		select 'test', 'a', $1, json_build_object('number', number), `+availableAt+`
		from unnest($2::int[]) with ordinality as o (number, n) returning id, (payload->>'number')::int, available_at`, eventType, numbers)
	if err == nil {
		err = l.addRows(rows)
	}
	if err != nil {
		o.tb.Fatal(err)
	}
}

func (o *outbox) eventually(what string, is func() bool) {
	o.tb.Helper()
	stacktest.Eventually(o.tb, what, is)
}

// allPublished waits until nothing is left to do.
func (o *outbox) allPublished() {
	o.tb.Helper()
	o.eventually("every event PUBLISHED", func() bool {
		return o.count("select count(*) from "+o.events+" where status <> 'PUBLISHED'") == 0
	})
}
