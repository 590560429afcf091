package scanner

import (
	"context"
	"encoding/json"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

var rejected = Mark{Status: event.Pending, WaitsFor: ForDestination, WaitsOn: "test.event"}

func held(key string) Mark {
	return Mark{Status: event.Pending, WaitsFor: ForKey, WaitsOn: key, HoldsKey: true}
}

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
	_, err := c.conn.Exec(ctx, "begin; "+localSettingsSQL)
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

// Each statement that a relay runs often reads about as many buffers beside 6,000 other events as beside 600. A transaction stays open all
// the time, so that vacuum can remove nothing. The test has its own server, because searches go back further when a transaction ends.
func TestCostDoesNotGrow(t *testing.T) {
	t.Parallel()
	url := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true}).DatabaseURL
	key := []string{"ordering_key", "'busy'"}
	for name, c := range map[string]struct {
		columns []string
		then    func(o *owner, table *table) // what becomes of the events, unless they are published as new or bulk ones
	}{
		"published":             {columns: key},
		"published as bulk":     {columns: []string{"bulk", "true", "ordering_key", "n"}},
		"scheduled":             {columns: append(key, "available_at", "now() + interval '1 day'")},
		"keys with DEAD events": {[]string{"ordering_key", "n"}, func(o *owner, _ *table) { o.markAll(nil, dead) }},
		"held":                  {[]string{"ordering_key", "'stuck'"}, func(o *owner, _ *table) { o.markAll(nil, held("stuck")) }},
		"rejected":              {nil, func(o *owner, _ *table) { o.markAll(nil, rejected) }},
		"published at a gate": {nil, func(o *owner, _ *table) {
			o.markAll(nil, rejected)
			o.markAll(GateSearch{{ForDestination, "test.event", 0, 1000}}, published)
		}},
		"published after they were held": {key, func(o *owner, _ *table) {
			o.markAll(nil, held("busy"))
			o.markAll(KeySearch{[]string{"busy"}, []int64{0}, 1000}, published)
		}},
		"discarded": {key, func(_ *owner, table *table) {
			table.exec("select outbox.discard(array(select id from outbox.events where status = 'PENDING'), 'test')")
		}},
		"pruned": {columns: []string{"status", "'PUBLISHED'", "published_at", "now() - interval '1 year'"}},
	} {
		t.Run(name, func(t *testing.T) {
			(&table{tb: t, url: url}).connect("drop schema if exists outbox cascade")
			table := tableIn(t, url)
			table.exec("alter table outbox.events set (autovacuum_enabled = off)")
			table.connect("begin isolation level repeatable read", "select pg_current_xact_id()")
			o, counter := countedOwner(t, table)
			measure := func(n int) (buffers map[string]int) {
				// With these headers few events fit a page, so that reading them shows in the number of buffers.
				table.insert(n, append(slices.Clone(c.columns), "headers", "jsonb_build_object('padding', repeat('x', 1000))")...)
				if c.then != nil {
					c.then(o, table)
				}
				o.markAll(LaneSearch{ForCapacity, 1000}, published)
				for range 3 { // the first rounds may be slow
					runEachStatement(o, table)
				}
				counter.buffers = map[string]int{}
				runEachStatement(o, table)
				buffers, counter.buffers = counter.buffers, nil
				return buffers
			}
			small, large := measure(600), measure(5400)
			for _, statement := range []string{
				"ShortClaim", "Claim new", "Claim lane", "Claim gates", "Claim keys", "Claim ids", "Mark", "MarkPublished", "FindPrunable",
			} {
				if small[statement] == 0 || large[statement] > 2*small[statement]+20 { // the indexes become deeper
					t.Errorf("%s reads %d buffers beside 600 events, and %d beside 6,000", statement, small[statement], large[statement])
				}
			}
		})
	}
}

func countedOwner(t *testing.T, table *table) (*owner, *bufferCounter) {
	counter := &bufferCounter{t: t, conn: table.connect(), names: map[string]string{}}
	config := table.pool.Config()
	config.ConnConfig.Tracer = counter
	db, err := OpenDatabase(t.Context(), config, false)
	check(t, err)
	t.Cleanup(db.Close)
	s := New(db, defaults())
	for name, text := range statementsByName(s.statements) {
		counter.names[text] = name
	}
	return table.ownWith(s, FirstTerm()), counter
}

// runEachStatement lets an event of the key "busy" wait in each place before it is published, and prunes. It passes the starts that the
// dispatcher would remember.
func runEachStatement(o *owner, table *table) {
	o.tb.Helper()
	o.mustClaim(nil)
	table.insert(1, "ordering_key", "'busy'")
	n := one[int64](table, "select last_value from outbox.events_sequence_seq")
	o.request.KeyStarts = map[string]int64{"busy": n}
	o.request.TryShort = true
	claim := o.mustClaim(nil, n)
	o.request.TryShort = false
	for _, step := range []struct {
		mark   Mark
		search Search
	}{
		{held("busy"), KeySearch{[]string{"busy"}, []int64{n}, 10}},
		{rejected, GateSearch{{ForDestination, "test.event", n, 10}}},
		{Mark{Status: event.Failed, WaitsFor: ForTime, HoldsKey: true}, LaneSearch{ForTime, 10}},
		{Mark{Status: event.Pending, WaitsFor: ForCapacity, HoldsKey: true}, IDSearch{claim.Events[0].ID}},
	} {
		o.mark(claim, step.mark)
		claim = o.mustClaim(step.search, n)
	}
	o.mark(claim, published)
	_, _, err := o.Prune(o.tb.Context())
	check(o.tb, err)
}
