package sql_test

import (
	"maps"
	"os"
	osexec "os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// snippet matches a code block below a comment `<!-- run: KIND NAME -->` in a page.
var snippet = regexp.MustCompile("(?s)<!-- run: (\\w+ [\\w-]+) -->\n```\\w+\n(.*?)```")

// This test runs the snippets of docs/producers.md and docs/consumers.md.
//
//test:slow needs Python
func TestSnippets(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t)
	conn := open(t, url)
	if err := sql.Migrate(t.Context(), conn, "outbox", nil); err != nil {
		t.Fatal(err)
	}
	snippets := snippetsOf(t, "../docs/producers.md")
	maps.Copy(snippets, snippetsOf(t, "../docs/consumers.md"))
	delete(snippets, "sh queues") // integration_test runs this one
	const (
		placed   = "select count(*) from orders join outbox.events on aggregate_id = orders.id where event_type = 'order.placed'"
		invoiced = "select count(*) from invoices"
	)
	tests := map[string]string{ // by snippet: a query that must return 1 after it has run
		"psql produce":          placed,
		"psql produce-later":    "select count(*) from outbox.events where available_at > now() and headers->>'tenant' = 'acme'",
		"psql consume":          invoiced,
		"psql prune":            "select 2 - count(*) from outbox.inbox", // one of two rows was old, and must be deleted
		"psql sequence":         "select count(*) from nextval(pg_get_serial_sequence('outbox.events', 'sequence')) n where n > 1000042",
		"psql produce-in-order": "select count(*) from outbox.events where ordering_key = 'order/42'",
		"psycopg produce":       placed,
	}
	if len(snippets) != len(tests) {
		t.Errorf("%d snippets are to be run, but %d are tested", len(snippets), len(tests))
	}
	for name, query := range tests {
		kind, _, _ := strings.Cut(name, " ")
		exec(t, conn, `drop table if exists orders, invoices; create table orders (id text primary key, total integer);
			create table invoices (order_id text, total integer); truncate outbox.events, outbox.inbox, outbox.inbox_sequences;
			insert into outbox.inbox_sequences values ('billing', 'shop', 'order', '42', 42), ('billing', 'other', 'order', '42', 7);
			insert into outbox.inbox values ('billing', gen_random_uuid(), now() - interval '61 days'), ('billing', gen_random_uuid(), now())`)
		runSnippet(t, url, kind, snippets[name])
		if strings.HasSuffix(name, " consume") { // the same message arrives again
			runSnippet(t, url, kind, snippets[name])
		}
		if n := one[int](t, conn, query); n != 1 {
			t.Errorf("%s: %s gives %d, want 1", name, query, n)
		}
	}
	exec(t, conn, "truncate outbox.inbox_sequences; "+insert+"; alter sequence outbox.events_sequence_seq restart")
	runSnippet(t, url, "psql", snippets["psql sequence"])
	if !one[bool](t, conn, "select nextval('outbox.events_sequence_seq') > max(sequence) from outbox.events") {
		t.Error("with an empty inbox the sequence stays behind the events")
	}
}

// The archive of docs/commands.md gets the events that are pruned, but not discarded ones.
func TestArchive(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t)
	conn := open(t, url)
	if err := sql.Migrate(t.Context(), conn, "outbox", nil); err != nil {
		t.Fatal(err)
	}
	runSnippet(t, url, "psql", snippetsOf(t, "../docs/commands.md")["psql archive"])
	exec(t, conn, `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, status, published_at, finished_at, waits_for)
		values ('order', '1', 'sent', '{}', 'PUBLISHED', now(), now(), 'nothing'),
			('order', '1', 'not sent', '{}', 'DISCARDED', null, now(), 'nothing')`)
	exec(t, conn, "delete from outbox.events")
	if kept := one[[]string](t, conn, "select array_agg(event_type::text) from archive.events"); !slices.Equal(kept, []string{"sent"}) {
		t.Errorf("the archive has %q", kept)
	}
}

func snippetsOf(t *testing.T, page string) map[string]string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	snippets := map[string]string{}
	for _, found := range snippet.FindAllStringSubmatch(string(text), -1) {
		snippets[found[1]] = found[2]
	}
	return snippets
}

func runSnippet(t *testing.T, databaseURL, kind, code string) {
	t.Helper()
	var run *osexec.Cmd
	switch kind {
	case "psql":
		run = osexec.CommandContext(t.Context(), "psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", databaseURL)
	case "psycopg": // Debian's package is for Debian's Python
		run = osexec.CommandContext(t.Context(), "/usr/bin/python3", "-")
		code = "import json, os, psycopg\nconn = psycopg.connect(os.environ['DATABASE_URL'])\n" +
			"message_id = '01981f3e-0000-7000-8000-000000000042'\n" + code
	default:
		t.Fatalf("nothing runs %s", kind)
	}
	run.Env = append(os.Environ(), "DATABASE_URL="+databaseURL)
	run.Stdin = strings.NewReader(code)
	if out, err := run.CombinedOutput(); err != nil {
		t.Errorf("%v (psql and python3-psycopg must be installed)\n%s\n%s", err, code, out)
	}
}
