package scanner

import (
	"context"
	"encoding/json"
	"reflect"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// bufferCounter counts the buffers that each statement of a Scanner reads. Just before the Scanner executes a statement, bufferCounter
// executes it with EXPLAIN on another connection, and rolls it back.
type bufferCounter struct {
	t       *testing.T
	conn    *pgx.Conn
	names   map[string]string // names of the statements, by their text
	buffers map[string]int    // the highest count of each statement, by its name; nil if nothing is counted now
}

func (*bufferCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (c *bufferCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData) context.Context {
	name := c.names[query.SQL]
	if name == "" || c.buffers == nil {
		return ctx
	}
	var plans []struct {
		Plan struct {
			Hit  int `json:"Shared Hit Blocks"`
			Read int `json:"Shared Read Blocks"`
		}
	}
	var text []byte
	_, err := c.conn.Exec(ctx, "begin; "+localSettingsSQL(lockTimeout))
	if err == nil {
		err = c.conn.QueryRow(ctx, "explain (analyze, buffers, format json) "+query.SQL, query.Args...).Scan(&text)
	}
	if err == nil {
		err = json.Unmarshal(text, &plans)
	}
	if _, rollbackErr := c.conn.Exec(ctx, "rollback"); err != nil || rollbackErr != nil {
		c.t.Fatal(name, err, rollbackErr)
	}
	c.buffers[name] = max(c.buffers[name], plans[0].Plan.Hit+plans[0].Plan.Read)
	return ctx
}

// Each statement that a relay runs regularly reads about as many buffers beside 6,000 other events as beside 600. A transaction stays open
// all the time, so that vacuum can remove nothing. The test has its own server, because searches go back further when a transaction ends.
func TestCostDoesNotGrow(t *testing.T) {
	t.Parallel()
	url := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true}).DatabaseURL
	// With these headers few events fit a page, so that reading them shows in the number of buffers.
	with := func(columnsAndValues ...string) []string {
		return append(columnsAndValues, "headers", "jsonb_build_object('padding', repeat('x', 1000))")
	}
	kill := func(table *table, s *Scanner) {
		claim, _ := table.claimNew(s, plenty)
		table.mark(s, claim, event.Mark{Status: event.Dead})
	}
	const discard = "select outbox.discard(array(select id from outbox.events where status = 'PENDING'), 'test')"
	for name, add := range map[string]func(table *table, s *Scanner, n int){
		"published":               func(table *table, _ *Scanner, n int) { table.insert(n, with()...) },
		"published with the key":  func(table *table, _ *Scanner, n int) { table.insert(n, with("ordering_key", "'busy'")...) },
		"published at their time": func(table *table, _ *Scanner, n int) { table.insertDue(n, with("ordering_key", "'busy'")...) },
		"published as bulk":       func(table *table, _ *Scanner, n int) { table.insert(n, with("bulk", "true")...) },
		"scheduled": func(table *table, _ *Scanner, n int) {
			table.insert(n, with("ordering_key", "'busy'", "available_at", "now() + interval '1 day'")...)
		},
		"discarded": func(table *table, _ *Scanner, n int) {
			table.insert(n, with("ordering_key", "'busy'")...)
			table.exec(discard)
		},
		"held": func(table *table, s *Scanner, n int) {
			table.insert(1, "ordering_key", "'stuck'")
			kill(table, s)
			table.insert(n, with("ordering_key", "'stuck'")...)
		},
		"keys with a DEAD event": func(table *table, s *Scanner, n int) {
			table.insert(n, with("ordering_key", "n")...)
			kill(table, s)
			table.insert(n, with("ordering_key", "n + 600")...)
			table.insert(600, with("ordering_key", "n")...)
		},
		"pruned": func(table *table, _ *Scanner, n int) {
			const old = "now() - interval '1 year'"
			table.insert(n, with("status", "'PUBLISHED'", "waits_for", "'nothing'", "published_at", old, "finished_at", old)...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := (&table{tb: t, url: url}).connect().Exec(t.Context(), "drop schema if exists outbox cascade"); err != nil {
				t.Fatal(err)
			}
			table := tableIn(t, url)
			table.exec("alter table outbox.events set (autovacuum_enabled = off)")
			if _, err := table.connect().Exec(t.Context(), "begin isolation level repeatable read; select pg_current_xact_id()"); err != nil {
				t.Fatal(err)
			}
			s, counter := countedScanner(t, table)
			measure := func(n int) (buffers map[string]int) {
				add(table, s, n)
				table.publishAll(s)
				for range 4 { // the first rounds may be slow
					buffers = map[string]int{}
					counter.buffers = buffers
					table.runEachStatement(s)
					counter.buffers = nil
				}
				return buffers
			}
			small, large := measure(600), measure(5400)
			t.Logf("buffers beside 600 events: %v; beside 6,000: %v", small, large)
			statements := []string{"ClaimNotified", "ClaimNew", "ClaimDue", "MarkPublished", "Release", "MoveBookmarks", "FindClaimed", "Gauges", "FindPrunable"}
			if name == "held" || name == "keys with a DEAD event" { // like the full scan, the sweep does read entries that vacuum can't remove
				statements = append(statements, "Sweep")
			}
			for _, statement := range statements {
				if small[statement] == 0 || large[statement] > 2*small[statement]+20 { // the indexes become deeper
					t.Errorf("%s reads %d buffers beside 600 events, and %d beside 6,000", statement, small[statement], large[statement])
				}
			}
		})
	}
}

func countedScanner(t *testing.T, table *table) (*Scanner, *bufferCounter) {
	counter := &bufferCounter{t: t, conn: table.connect(), names: map[string]string{}}
	config, err := pgxpool.ParseConfig(table.url)
	if err != nil {
		t.Fatal(err)
	}
	config.ConnConfig.Tracer = counter
	db, err := OpenDatabase(t.Context(), config, DatabaseOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(db.Close)
	s, err := New(db, defaults())
	if err != nil {
		t.Fatal(err)
	}
	s.maxCounted = 300
	for field, text := range reflect.ValueOf(*s.statements).Fields() {
		numbered, _, _ := pgx.NamedArgs{}.RewriteQuery(t.Context(), nil, text.String(), nil)
		counter.names[numbered] = field.Name
	}
	return s, counter
}

// runEachStatement publishes two events of the key "busy", of which the second has to wait, and runs each periodic job once.
func (t *table) runEachStatement(s *Scanner) {
	t.tb.Helper()
	ctx := t.tb.Context()
	t.insert(1, "ordering_key", "'busy'")
	first := t.claimNotified(s)
	t.insert(1, "ordering_key", "'busy'")
	t.claimNew(s, plenty)
	t.mark(s, first, event.Mark{Status: event.Published})
	t.release(s, "busy")
	if second := t.publishAll(s); len(first.Events) != 1 || len(second) != 1 {
		t.tb.Fatalf("published %v and %v, want one event each", sequences(first.Events), second)
	}
	t.moveBookmark(s, "busy")
	t.expireLeases(s)
	_, gaugesErr := s.ReadGauges(ctx)
	_, pruneErr := s.pruner.step(ctx, &PruneResult{})
	s.sweep.lastKey = ""
	if _, _, err := s.Sweep(ctx); err != nil || gaugesErr != nil || pruneErr != nil {
		t.tb.Fatal(err, gaugesErr, pruneErr)
	}
}

func TestBusyKeysGetABookmark(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	table.insert(30*eventsPerBookmark, "ordering_key", "'busy'")
	table.publishAll(table.scanner(defaults()))
	if n := one[int](table, "select count(*) from outbox.bookmarks where sequence > 1"); n != 1 {
		t.Errorf("%d bookmarks, want 1", n)
	}
	table.exec("update outbox.bookmarks set moved_at = now() - interval '2 hours'")
	if err := table.scanner(defaults()).PruneBookmarks(t.Context()); err != nil || one[int](table, "select count(*) from outbox.bookmarks") != 0 {
		t.Errorf("the bookmark of a key that is no longer busy was not pruned: %v", err)
	}
}
