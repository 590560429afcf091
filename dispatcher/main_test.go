package dispatcher

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/scanner"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestMain(m *testing.M) { stacktest.VerifyTestMain(m) }

// outbox is the outbox of one test, in a database of its own, with a fake broker.
type outbox struct {
	t      *testing.T
	url    string
	pool   *pgxpool.Pool
	broker *fakeBroker
	log    stacktest.Buffer
	listeners
}

func newOutbox(t *testing.T) *outbox {
	t.Helper()
	o := &outbox{t: t, url: stacktest.NewDatabase(t), broker: newFakeBroker()}
	err := sql.Migrate(t.Context(), o.connect(), "outbox", nil)
	if err == nil {
		o.pool, err = pgxpool.New(t.Context(), o.url)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		defer o.pool.Close()
		if t.Failed() {
			var events string
			_ = o.pool.QueryRow(context.Background(), `select string_agg(concat_ws(' ', sequence, ordering_key, event_type, status, waits_for), e'\n')
				from (select * from outbox.events where waits_for <> 'nothing' order by sequence limit 20) e`).Scan(&events)
			log := o.log.String()
			t.Logf("the first unfinished events:\n%s\nthe end of the log:\n%s", events, log[max(len(log)-3000, 0):])
		}
	})
	return o
}

// connect opens a session, and executes statements in it. The session ends with the test.
func (o *outbox) connect(statements ...string) *pgx.Conn {
	o.t.Helper()
	conn, err := pgx.Connect(o.t.Context(), o.url)
	if err != nil {
		o.t.Fatal(err)
	}
	o.t.Cleanup(func() { _ = conn.Close(context.Background()) })
	if _, err := conn.Exec(o.t.Context(), strings.Join(statements, ";")); err != nil {
		o.t.Fatal(err)
	}
	return conn
}

// lock locks the events that meet a condition, until unlock is called.
func (o *outbox) lock(condition string) (unlock func()) {
	o.t.Helper()
	conn := o.connect("begin", "select count(*) from (select from outbox.events where "+condition+" for update) e")
	return func() { _ = conn.Close(o.t.Context()) }
}

// refuse makes a trigger execute action instead of each update that meets a condition, until allow is called.
func (o *outbox) refuse(condition, action string) (allow func()) {
	o.t.Helper()
	o.exec(`create table refusing as select;
		create function refuse() returns trigger language plpgsql as $$
		begin if exists (select from public.refusing) then ` + action + `; end if; return new; end $$;
		create trigger refuse before update on outbox.events for each row when (` + condition + `) execute function refuse()`)
	return func() { o.exec("delete from refusing") }
}

func (o *outbox) exec(statement string, args ...any) {
	o.t.Helper()
	if _, err := o.pool.Exec(o.t.Context(), statement, args...); err != nil {
		o.t.Fatalf("%s: %v", statement, err)
	}
}

// insertSilently inserts n events of a type. columnsAndValues contains further columns, each followed by its value as SQL.
func (o *outbox) insertSilently(n int, eventType string, columnsAndValues ...string) {
	o.t.Helper()
	columns, values := "", ""
	for pair := range slices.Chunk(columnsAndValues, 2) {
		columns, values = columns+", "+pair[0], values+", "+pair[1]
	}
	o.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload`+columns+`)
		select 'test', n::text, $2, '{}'`+values+` from generate_series(1, $1) n`, n, eventType)
}

// insert is like insertSilently, and notifies the relays.
func (o *outbox) insert(n int, eventType string, columnsAndValues ...string) {
	o.t.Helper()
	o.insertSilently(n, eventType, columnsAndValues...)
	o.notify(func(l *fakeListener) { chans.Signal(l.notified) })
}

// operate executes an operator's statement, and notifies the relays as its function would.
func (o *outbox) operate(statement string, args ...any) {
	o.t.Helper()
	o.exec(statement, args...)
	o.notify(func(l *fakeListener) { chans.Signal(l.requested) })
}

// count returns the number of events that meet a condition.
func (o *outbox) count(condition string) (n int) {
	o.t.Helper()
	if err := o.pool.QueryRow(o.t.Context(), "select count(*) from outbox.events where "+condition).Scan(&n); err != nil {
		o.t.Fatal(err)
	}
	return n
}

// await waits until exactly n events meet a condition.
func (o *outbox) await(n int, condition string) {
	o.t.Helper()
	stacktest.Eventually(o.t, fmt.Sprintf("%d events with %s", n, condition), func() bool { return o.count(condition) == n })
}

// awaitFinished waits until all events are PUBLISHED or DISCARDED.
func (o *outbox) awaitFinished() {
	o.t.Helper()
	o.await(0, "status not in ('PUBLISHED', 'DISCARDED')")
}

func (o *outbox) awaitLog(text string) {
	o.t.Helper()
	stacktest.Eventually(o.t, "the log says: "+text, func() bool { return strings.Contains(o.log.String(), text) })
}

// relay is a Dispatcher that runs.
type relay struct {
	*Dispatcher
	fake       *fakeListener
	statements atomic.Int64 // without the heartbeats
	stop       func() (unmarked int)

	afterStatement func()
}

func (r *relay) TraceQueryStart(ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData) context.Context {
	if !strings.Contains(query.SQL, "setval") {
		r.statements.Add(1)
	}
	return ctx
}

func (r *relay) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {
	if r.afterStatement != nil {
		r.afterStatement()
	}
}

// settings are those of a relay that a test may change.
type settings struct {
	Options
	lease    time.Duration
	listener Listener

	afterStatement func()            // if not nil, called before the relay gets the answer to a statement
	wrapTable      func(Table) Table // if not nil, returns the Table that the relay uses

	lookDelay time.Duration // only in a simulation; see fakeSession
}

// defaultOptions returns the options of a relay that scans only once, so that a test fails if it needs a scan. Its window has room for 200
// events.
func defaultOptions(log io.Writer) Options {
	registry := prometheus.NewRegistry()
	return Options{
		ScanInterval: time.Hour, BatchSize: 50, Grace: time.Minute, Budget: NewBudget(64 << 20), CheckSetup: func() {},
		Policy: Policy{MaxAttempts: 3, BackoffBase: 5 * time.Millisecond, BackoffMax: time.Hour, Unroutable: RetryUnroutable},
		Logger: slog.New(slog.NewTextHandler(log, nil)), Metrics: NewMetrics(registry, NewHistograms(registry)),
		Suggest: func(command string) string { return command },
	}
}

// start starts a relay with defaultOptions.
func (o *outbox) start(changes ...func(*settings)) *relay {
	o.t.Helper()
	r := &relay{fake: o.newListener()}
	s := settings{Options: defaultOptions(&o.log), lease: time.Hour, listener: r.fake}
	for _, change := range changes {
		change(&s)
	}
	r.afterStatement = s.afterStatement
	config := o.pool.Config()
	config.ConnConfig.Tracer = r
	db, err := scanner.OpenDatabase(o.t.Context(), config, false)
	if err != nil {
		o.t.Fatal(err)
	}
	var table Table = scanner.New(db, scanner.Options{
		Schema: "outbox", Instance: fmt.Sprintf("relay %p", r), Lease: s.lease, MaxEventBytes: 1 << 20, Retention: 72 * time.Hour,
		ContinueAfterDead: s.Policy.ContinueAfterDead,
	})
	if s.wrapTable != nil {
		table = s.wrapTable(table)
	}
	r.Dispatcher = New(s.Options, table, o.broker, s.listener)
	ctx, cancel := context.WithCancel(o.t.Context())
	done := make(chan int)
	go func() { done <- r.Run(ctx) }()
	r.stop = sync.OnceValue(func() int {
		defer db.Close()
		cancel()
		return <-done
	})
	o.t.Cleanup(func() { r.stop() })
	return r
}

// awaitIdle waits until the relay has executed no statement for longer than it stays busy.
func (r *relay) awaitIdle(t *testing.T) {
	t.Helper()
	stacktest.Eventually(t, "the relay is idle", func() bool { return r.statementsDuring(3*busyTime) == 0 && r.statements.Load() > 0 })
}

func (r *relay) statementsDuring(d time.Duration) int64 {
	before := r.statements.Load()
	time.Sleep(d)
	return r.statements.Load() - before
}

// value returns the value of a counter or a gauge.
func value(metric prometheus.Metric) float64 {
	var m dto.Metric
	_ = metric.Write(&m)
	return m.GetCounter().GetValue() + m.GetGauge().GetValue()
}
