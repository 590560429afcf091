package api_test

import (
	"bytes"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/operations/api"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestMain(m *testing.M) { stacktest.VerifyTestMain(m) }

const token = "a-token-of-some-length"

// testAPI is the API with a database for one test.
type testAPI struct {
	t       *testing.T
	db      *pgxpool.Pool
	handler http.Handler
	log     bytes.Buffer
}

func newTestAPI(t *testing.T, change func(*api.Options)) *testAPI {
	t.Helper()
	url := stacktest.NewDatabase(t)
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	if err := sql.Migrate(t.Context(), conn, "outbox", nil); err != nil {
		t.Fatal(err)
	}
	_ = conn.Close(t.Context())
	s := &testAPI{t: t}
	if s.db, err = pgxpool.New(t.Context(), url); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.db.Close)
	o := api.Options{
		DB: s.db, Schema: "outbox", OperatorToken: token, Loopback: true, ReadTimeout: stacktest.Timeout,
		Logger: slog.New(slog.NewTextHandler(&s.log, nil)),
	}
	if change != nil {
		change(&o)
	}
	s.handler = api.New(o)
	return s
}

// insertDead inserts n DEAD events, and returns their ids.
func (s *testAPI) insertDead(n int) (ids []string) {
	s.t.Helper()
	rows, err := s.db.Query(s.t.Context(), `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, status, waits_for, waits_on, last_error)
		select 'order', n::text, 'order.placed', E'"\u009b\x7f"', 'DEAD', 'operator', null, 'no queue' from generate_series(1, $1) n
		returning id::text`, n)
	if err == nil {
		ids, err = pgx.CollectRows(rows, pgx.RowTo[string])
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return ids
}

// call sends a request, and returns the status and the decoded body of the response. headers are pairs of names and values, which override
// the defaults.
func (s *testAPI) call(method, target, body string, headers ...string) (int, map[string]any) {
	s.t.Helper()
	r := httptest.NewRequestWithContext(s.t.Context(), method, target, strings.NewReader(body))
	r.Host = "localhost:9180"
	r.Header.Set("Authorization", "Bearer "+token)
	if method == http.MethodPost {
		r.Header.Set("Content-Type", "application/json")
	}
	for i := 0; i < len(headers); i += 2 {
		if headers[i] == "Host" {
			r.Host = headers[i+1]
			continue
		}
		r.Header.Set(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	s.handler.ServeHTTP(w, r)
	text, err := io.ReadAll(w.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	if bytes.ContainsFunc(bytes.TrimSpace(text), unicode.IsControl) {
		s.t.Errorf("%s %s: control character in %q", method, target, text)
	}
	var answer map[string]any
	if err := json.Unmarshal(text, &answer); err != nil {
		s.t.Fatalf("%s %s: not JSON: %s", method, target, text)
	}
	return w.Code, answer
}

func (s *testAPI) want(code int, method, target, body, part string, headers ...string) {
	s.t.Helper()
	got, answer := s.call(method, target, body, headers...)
	text, _ := json.Marshal(answer)
	if got != code || !strings.Contains(string(text), part) {
		s.t.Errorf("%s %s %s: %d %s; want %d and %q", method, target, body, got, text, code, part)
	}
}

func (s *testAPI) count(status string) (n int) {
	s.t.Helper()
	if err := s.db.QueryRow(s.t.Context(), "select count(*) from outbox.events where status = $1", status).Scan(&n); err != nil {
		s.t.Fatal(err)
	}
	return n
}

func TestRead(t *testing.T) {
	t.Parallel()
	s := newTestAPI(t, nil)
	ids := s.insertDead(3)
	s.want(200, "GET", "/api/status", "", `"DEAD":3`)
	s.want(200, "GET", "/api/events/"+ids[0], "", `"what_next":"DEAD: will not be tried again`)
	s.want(404, "GET", "/api/events/00000000-0000-7000-8000-000000000000", "", "there is no event")
	s.want(400, "GET", "/api/events/42", "", "must be a UUID")
	s.want(200, "GET", "/api/events?status=dead&aggregate_id=2", "", ids[1])
	s.want(200, "GET", "/api/events?since=1h&error=QUEUE&order=oldest", "", ids[0])
	s.want(400, "GET", "/api/events?error=100%", "", "are damaged")
	s.want(400, "GET", "/api/events?statu=dead", "", `there is no parameter \"statu\"`)
	s.want(400, "GET", "/api/events?status=gone", "", "status must be PENDING, ")
	s.want(400, "GET", "/api/events?outcome=typo", "", "outcome must be one of nacked, ")
	s.want(400, "GET", "/api/events?since=soon", "", "since must be a time")
	s.want(400, "GET", "/api/events?limit=1001", "", "limit must be 1 to 1000")
	s.want(400, "GET", "/api/events?order=random", "", "order must be")
	s.want(400, "GET", "/api/events?after=nonsense", "", "cursor")
	s.want(404, "GET", "/api/nothing", "", "there is GET /api/status")

	_, page := s.call("GET", "/api/events?status=dead&limit=2", "")
	next, _ := page["next"].(string)
	_, last := s.call("GET", "/api/events?status=dead&limit=2&after="+next, "")
	events, _ := last["events"].([]any)
	if next == "" || len(events) != 1 || last["next"] != "" {
		t.Errorf("after %q: %v", next, last)
	}

	if _, err := s.db.Exec(t.Context(), `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, status, waits_for, waits_on, timeline, ordering_key, holds_key)
		values ('order', '9', 'order.placed', '{}', 'DEAD', 'operator', null, '[{"n": 1, "outcome": "returned"}]', 'order-9', true),
			('order', '9', 'order.paid', '{}', 'PENDING', 'key', 'order-9', null, 'order-9', true)`); err != nil {
		t.Fatal(err)
	}
	s.want(200, "GET", "/api/held?limit=1", "", `"ordering_key":"order-9"`)
	s.want(400, "GET", "/api/held?status=dead", "", "the parameters are limit")
	s.want(200, "GET", "/api/events?ordering_key=order-9&status=pending", "", "order.paid")
	s.want(200, "GET", "/api/events?ordering_key=order-8", "", `"events":[]`)
}

func TestGivenUpEvents(t *testing.T) {
	t.Parallel()
	s := newTestAPI(t, nil)
	id := s.insertDead(2)[1]
	if _, err := s.db.Exec(t.Context(), "select outbox.give_up('billing', $1, 'no total', 'invoices')", id); err != nil {
		t.Fatal(err)
	}
	s.want(200, "GET", "/api/events/"+id, "", `"consumer":"billing","last_error":"no total","queue":"invoices","state":"given_up"`)
	s.want(200, "GET", "/api/events?given_up_by=billing", "", id)
	s.want(200, "GET", "/api/events?given_up_by=stock", "", `"events":[]`)
	s.want(200, "POST", "/api/redeliver", `{"filter": {"given_up_by": "billing"}, "reason": "corrected"}`, `"done":1`)
}

func TestChange(t *testing.T) {
	t.Parallel()
	s := newTestAPI(t, nil)
	ids := s.insertDead(4)
	s.want(200, "POST", "/api/redeliver", `{"ids": ["`+ids[0]+`"], "dry_run": true}`, `"count":1`)
	if n := s.count("DEAD"); n != 4 {
		t.Errorf("a dry run left %d of 4 DEAD", n)
	}
	s.want(200, "POST", "/api/redeliver", `{"ids": ["`+ids[0]+`"], "reason": "queue bound", "by": "ann"}`, `"done":1`)
	s.want(200, "POST", "/api/redeliver", `{"ids": ["`+ids[0]+`"], "reason": "again"}`, "it is PENDING")
	s.want(200, "POST", "/api/discard", `{"filter": {"status": ["DEAD"], "aggregate_id": "2"}, "reason": "cancelled"}`, `"done":1`)
	s.want(200, "POST", "/api/redeliver", `{"filter": {"status": ["DEAD"]}, "reason": "queue bound"}`, `"done":2`)
	if p, d := s.count("PENDING"), s.count("DISCARDED"); p != 3 || d != 1 {
		t.Errorf("%d PENDING, %d DISCARDED; want 3 and 1", p, d)
	}
	s.want(200, "POST", "/api/redeliver", `{"filter": {"status": ["PENDING"]}, "queue": "billing", "dry_run": true}`, `no queue \"billing\"`)
	queued := s.insertDead(1)[0]
	s.want(200, "POST", "/api/redeliver", `{"ids": ["`+queued+`"], "reason": "queue was unbound", "queue": "billing"}`, `"done":1`)
	s.want(200, "GET", "/api/events/"+queued, "", `"redeliver_to_queue":"billing"`)
	var audit string
	err := s.db.QueryRow(t.Context(), "select concat_ws(' ', action, os_user, reason) from outbox.audit order by id limit 1").Scan(&audit)
	if err != nil || audit != "redeliver ann queue bound" {
		t.Errorf("audit %q, %v", audit, err)
	}
	for body, part := range map[string]string{
		`{"ids": ["` + ids[1] + `"]}`: "give a reason",
		`{"reason": "x"}`:             "choose at least one event",
		`{"filter": {"status": ["DEAD"], "aggregate_id": ""}, "reason": "x"}`:        "aggregate_id must not be empty",
		`{"filter": {"status": [ ], "aggregate_id": "1"}, "reason": "x"}`:            "status must not be empty",
		`{"filter": {"status": ["DEAD"], "aggregate": "1"}, "reason": "x"}`:          "unknown field",
		`{"filter": {}, "reason": "x"}`:                                              "choose at least one event",
		`{"filter": {"statu": "DEAD"}, "reason": "x"}`:                               "unknown field",
		`{"ids": ["42"], "reason": "x"}`:                                             "is a UUID",
		`{"ids": ["` + ids[1] + `"], "reason": "x"} {}`:                              "after top-level value",
		`{"ids": ["` + ids[1] + `"], "rate": -1}`:                                    "the rate must be",
		`{"ids": ["` + ids[1] + `"], "queue": ""}`:                                   "queue must not be empty",
		`{"ids": ["` + ids[1] + `"], "filter": {"status": ["DEAD"]}}`:                "either ids or a filter",
		`{"ids": ["` + ids[1] + `"], "reason": " "}`:                                 "give a reason",
		`{"ids": ["` + ids[1] + `"], "reason": "` + strings.Repeat("x", 1001) + `"}`: "must be shorter",
		``: "EOF",
	} {
		s.want(400, "POST", "/api/redeliver", body, part)
	}
}

func TestAccess(t *testing.T) {
	t.Parallel()
	s := newTestAPI(t, nil)
	body := `{"ids": ["` + s.insertDead(1)[0] + `"], "reason": "x"}`
	for _, request := range []struct{ method, path string }{
		{"GET", "/api/status"}, {"GET", "/api/events"}, {"POST", "/api/redeliver"}, {"POST", "/api/discard"},
	} {
		for _, given := range []string{"", "Bearer " + token + "x", "Basic " + token, "Bearer "} {
			s.want(401, request.method, request.path, body, "Authorization: Bearer", "Authorization", given)
		}
	}
	s.want(200, "GET", "/api/status", "", `"DEAD":1`, "Authorization", "bearer "+token, "Host", "relay.example") // through a reverse proxy
	s.want(415, "POST", "/api/redeliver", body, "must be JSON", "Content-Type", "text/plain")

	readOnly := newTestAPI(t, func(o *api.Options) { o.OperatorToken = "" })
	readOnly.want(403, "POST", "/api/redeliver", body, "--api-token", "Authorization", "Bearer ")
	readOnly.want(421, "GET", "/api/status", "", "loopback", "Host", "attacker.example")
	readOnly.want(421, "POST", "/api/redeliver", body, "loopback", "Host", "attacker.example:9180")
	for _, host := range []string{"127.0.0.1:9180", "[::1]:9180", "LOCALHOST", "127.8.8.8"} {
		readOnly.want(200, "GET", "/api/status", "", `"events"`, "Host", host)
	}

	viewers := newTestAPI(t, func(o *api.Options) { o.ViewerToken = "a-token-for-viewers" })
	viewers.want(200, "GET", "/api/status", "", `"events"`, "Authorization", "Bearer a-token-for-viewers")
	viewers.want(403, "POST", "/api/redeliver", body, "needs the relay's --api-token", "Authorization", "Bearer a-token-for-viewers")
	viewers.want(200, "POST", "/api/redeliver", `{"filter": {"status": ["DEAD"]}, "reason": "x"}`, `"done":0`)
	viewers.want(401, "GET", "/api/status", "", "--viewer-token", "Authorization", "")
	onlyViewers := newTestAPI(t, func(o *api.Options) { o.OperatorToken, o.ViewerToken = "", "a-token-for-viewers" })
	onlyViewers.want(401, "GET", "/api/status", "", "--viewer-token", "Authorization", "Bearer ")
	onlyViewers.want(403, "POST", "/api/redeliver", body, "--api-token", "Authorization", "Bearer a-token-for-viewers")

	public := newTestAPI(t, func(o *api.Options) { o.OperatorToken, o.Loopback = "", false })
	for _, path := range []string{"/api/status", "/api/events", "/api/held", "/api/events/" + public.insertDead(1)[0]} {
		public.want(403, "GET", path, "", "--api-token", "Host", "relay.example")
		public.want(403, "GET", path, "", "--api-token", "Host", "localhost")
		readOnly.want(403, "GET", path, "", "--api-token", "X-Forwarded-For", "192.0.2.1")
	}
	protected := newTestAPI(t, func(o *api.Options) { o.Loopback = false })
	protected.want(200, "GET", "/api/events", "", `"events":[]`, "Host", "relay.example", "X-Forwarded-For", "192.0.2.1")
	if s.count("DEAD") != 1 {
		t.Error("the event was changed without permission")
	}
	for name, one := range map[string]*testAPI{"with a token": s, "read-only": readOnly, "public": public} {
		if strings.Contains(one.log.String(), token) {
			t.Errorf("%s: the token is in the log: %s", name, one.log.String())
		}
	}
}

func TestDatabaseDown(t *testing.T) {
	t.Parallel()
	s := newTestAPI(t, nil)
	if _, err := s.db.Exec(t.Context(), "drop schema outbox cascade"); err != nil {
		t.Fatal(err)
	}
	s.want(503, "GET", "/api/events", "", "outbox-relay migrate")
	s.db.Close()
	s.want(503, "GET", "/api/status", "", "closed pool")
}

func TestPause(t *testing.T) {
	t.Parallel()
	s := newTestAPI(t, func(o *api.Options) { o.ViewerToken = "the-token-of-a-viewer" })
	s.want(403, "POST", "/api/pause", `{"reason": "r"}`, "error", "Authorization", "Bearer the-token-of-a-viewer")
	for _, body := range []string{
		`{}`, `{"reason": "r", "event_type": ""}`, `{"reason": "r", "event_type": null}`, `{"reason": "r", "type": "a"}`,
		`{"reason": " "}`, `{"reason": "r", "event_type": "order.*"}`,
	} {
		s.want(400, "POST", "/api/pause", body, "error")
	}
	s.want(200, "GET", "/api/status", "", `"pauses":[]`)
	s.want(200, "POST", "/api/pause", `{"reason": "r", "event_type": "a", "by": "ann"}`, "check its spelling")
	s.want(200, "POST", "/api/resume", `{"reason": "r"}`, `"done":false`)
	s.want(200, "GET", "/api/status", "", `"event_type":"a","os_user":"ann"`)
	s.want(200, "POST", "/api/resume", `{"reason": "r", "event_type": "a"}`, `{"done":true,"pauses":[]}`)
}

func TestWrongTokensAreLoggedOnceAMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &testAPI{t: t}
		s.handler = api.New(api.Options{Schema: "outbox", OperatorToken: token, Logger: slog.New(slog.NewTextHandler(&s.log, nil))})
		s.want(401, "GET", "/api/status", "", "token", "Authorization", "") // no token is not a wrong one
		for range 200 {
			s.want(401, "GET", "/api/status", "", "token", "Authorization", "Bearer guessed")
		}
		time.Sleep(time.Minute)
		s.want(401, "GET", "/api/status", "", "token", "Authorization", "Bearer guessed")
		log := s.log.String()
		if strings.Count(log, `msg="wrong token" at=API client=`) != 2 || !strings.Contains(log, "total=1\n") || !strings.Contains(log, "total=201\n") {
			t.Errorf("want a line for the first and for the last, got:\n%s", log)
		}
		if strings.Contains(log, "guessed") {
			t.Errorf("the token is in the log: %s", log)
		}
	})
}
