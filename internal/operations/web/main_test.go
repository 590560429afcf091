package web_test

import (
	"html"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/operations/api"
	"github.com/outbox-relay/outbox-relay/internal/operations/web"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestMain(m *testing.M) { stacktest.VerifyTestMain(m) }

const (
	operatorToken = "a-token-of-some-length"
	viewerToken   = "another-token-for-viewers"
)

// testPage is the operations page with a database for one test.
type testPage struct {
	t        testing.TB
	db       *pgxpool.Pool
	problems []setup.Finding // what Options.FindConnectionProblems returns
}

func newTestPage(t testing.TB) *testPage {
	t.Helper()
	databaseURL := stacktest.NewDatabase(t)
	conn, err := pgx.Connect(t.Context(), databaseURL)
	if err != nil {
		t.Fatal(err)
	}
	if err := sql.Migrate(t.Context(), conn, "outbox", nil); err != nil {
		t.Fatal(err)
	}
	_ = conn.Close(t.Context())
	p := &testPage{t: t}
	poolConfig, err := pgxpool.ParseConfig(databaseURL)
	if err != nil {
		t.Fatal(err)
	}
	poolConfig.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec // as in the relay
	poolConfig.ConnConfig.RuntimeParams["application_name"] = sql.ApplicationName("outbox", "test/1")
	if p.db, err = pgxpool.NewWithConfig(t.Context(), poolConfig); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.db.Close)
	p.exec("insert into outbox.owner (term, instance) values (1, 'test/1')")
	p.exec("select setval('outbox.heartbeat', 1e15::bigint)")
	return p
}

func (p *testPage) exec(statement string, args ...any) {
	p.t.Helper()
	if _, err := p.db.Exec(p.t.Context(), statement, args...); err != nil {
		p.t.Fatalf("%s: %v", statement, err)
	}
}

// insert inserts n events with a status, and returns their ids.
func (p *testPage) insert(n int, status, lastError string) (ids []string) {
	p.t.Helper()
	rows, err := p.db.Query(p.t.Context(), `insert into outbox.events
			(aggregate_type, aggregate_id, event_type, payload, status, waits_for, finished_at, available_at, last_error, published_at, timeline)
		select 'order', n::text, 'order.placed', '{"total": 99}', $2::text,
			case $2::text when 'PENDING' then 'relay' when 'FAILED' then 'time' when 'DEAD' then 'operator' else 'nothing' end,
			case when $2::text in ('PUBLISHED', 'DISCARDED') then now() end, now() + interval '1 hour',
			nullif($3::text, ''), case $2::text when 'PUBLISHED' then now() end,
			case when $3::text <> '' then jsonb_build_array(jsonb_build_object(
				'n', 1, 'at', now(), 'outcome', 'returned', 'attempt', 1, 'code', 312, 'text', $3::text)) end
		from generate_series(1, $1) n
		returning id::text`, n, status, lastError)
	if err == nil {
		ids, err = pgx.CollectRows(rows, pgx.RowTo[string])
	}
	if err != nil {
		p.t.Fatal(err)
	}
	return ids
}

func (p *testPage) count(status string) (n int) {
	p.t.Helper()
	if err := p.db.QueryRow(p.t.Context(), "select count(*) from outbox.events where status = $1", status).Scan(&n); err != nil {
		p.t.Fatal(err)
	}
	return n
}

// browser is a client with cookies, which follows redirects and remembers the page that it shows.
type browser struct {
	t      testing.TB
	client *http.Client
	url    *url.URL // the page's address, with which relative links are resolved
	code   int
	header http.Header
	text   string
	log    stacktest.Buffer
}

// open serves the page with the given tokens and below the given path, as if a proxy did so, and opens the overview.
func (p *testPage) open(path string, change func(*web.Options)) *browser {
	p.t.Helper()
	b := &browser{t: p.t}
	o := web.Options{
		Options: api.Options{
			DB: p.db, Schema: "outbox", OperatorToken: operatorToken, ViewerToken: viewerToken, Loopback: true, ReadTimeout: stacktest.Timeout,
			Logger: slog.New(slog.NewTextHandler(&b.log, nil)),
		},
		FindConnectionProblems: func(string) []setup.Finding { return p.problems },
	}
	if change != nil {
		change(&o)
	}
	handler := web.New(o)
	server := httptest.NewServer(http.StripPrefix(path, handler))
	p.t.Cleanup(server.Close)
	jar, _ := cookiejar.New(nil)
	b.client = &http.Client{Jar: jar, Transport: server.Client().Transport}
	b.url, _ = url.Parse(server.URL + path + "/")
	b.get("")
	return b
}

// signIn signs in with a token.
func (b *browser) signIn(token string) *browser {
	b.t.Helper()
	b.post("sign-in", url.Values{"token": {token}})
	return b
}

// get opens a link of the page.
func (b *browser) get(link string, headers ...string) {
	b.t.Helper()
	b.send(http.MethodGet, link, "", headers...)
}

// post sends a form, with the text against requests of other sites that the page contains. headers are pairs of names and values.
func (b *browser) post(link string, form url.Values, headers ...string) {
	b.t.Helper()
	if found := regexp.MustCompile(`name="csrf" value="(\w+)"`).FindStringSubmatch(b.text); found != nil && !form.Has("csrf") {
		form.Set("csrf", found[1])
	}
	b.send(http.MethodPost, link, form.Encode(), append([]string{"Content-Type", "application/x-www-form-urlencoded"}, headers...)...)
}

func (b *browser) send(method, link, body string, headers ...string) {
	b.t.Helper()
	target, err := b.url.Parse(link)
	if err != nil {
		b.t.Fatal(err)
	}
	r, err := http.NewRequestWithContext(b.t.Context(), method, target.String(), strings.NewReader(body))
	if err != nil {
		b.t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
		if headers[i] == "Host" {
			r.Host = headers[i+1]
		}
	}
	response, err := b.client.Do(r)
	if err != nil {
		b.t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	b.url, b.code, b.header, b.text = response.Request.URL, response.StatusCode, response.Header, string(text)
}

// want fails the test unless the last response had this status and contains all parts.
func (b *browser) want(code int, parts ...string) {
	b.t.Helper()
	if b.code != code {
		b.t.Errorf("%s: status %d, want %d: %s", b.url, b.code, code, b.main())
		return
	}
	for _, part := range parts {
		if !strings.Contains(b.text, part) {
			b.t.Errorf("%s does not contain %q: %s", b.url, part, b.main())
		}
	}
}

// link returns the link in the page that the regular expression finds.
func (b *browser) link(expression string) string {
	b.t.Helper()
	found := regexp.MustCompile(expression).FindStringSubmatch(b.text)
	if found == nil {
		b.t.Fatalf("%s has no link %s: %s", b.url, expression, b.text)
	}
	return html.UnescapeString(found[1])
}

// main returns the part of the page below the navigation.
func (b *browser) main() string {
	_, text, found := strings.Cut(b.text, "<main")
	if !found {
		return b.text
	}
	return text
}
