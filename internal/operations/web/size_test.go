package web_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/api"
	"github.com/outbox-relay/outbox-relay/internal/operations/web"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// newLocalHandler returns the page and the API of a relay without tokens.
func (p *testPage) newLocalHandler() http.Handler {
	p.t.Helper()
	page := web.New(web.Options{
		Options:                api.Options{DB: p.db, Schema: "outbox", Loopback: true, ReadTimeout: stacktest.Timeout},
		FindConnectionProblems: func(string) []setup.Finding { return nil },
	})
	apiHandler := api.New(api.Options{DB: p.db, Schema: "outbox", Loopback: true, ReadTimeout: stacktest.Timeout})
	mux := http.NewServeMux()
	mux.Handle("/ui/", page)
	mux.Handle("/api/", apiHandler)
	return mux
}

// getAndMeasure requests a path, and returns the response and the number of bytes that the whole process has allocated meanwhile. So its
// callers must not run in parallel with other tests.
func getAndMeasure(tb testing.TB, handler http.Handler, path string) (body string, allocated int) {
	tb.Helper()
	r := httptest.NewRequestWithContext(tb.Context(), http.MethodGet, "http://localhost"+path, nil)
	w := httptest.NewRecorder()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	handler.ServeHTTP(w, r)
	runtime.ReadMemStats(&after)
	if w.Code != http.StatusOK {
		tb.Fatalf("%s: status %d: %.2000s", path, w.Code, w.Body)
	}
	return w.Body.String(), int(after.TotalAlloc - before.TotalAlloc)
}

// FuzzEventSize checks that no event makes the page or the API fail, or allocate more than a multiple of its size. The event's JSON is
// count copies of element within depth arrays. columns has a bit for each of payload, headers and properties.
func FuzzEventSize(f *testing.F) {
	const payload, headers, properties, all = 1, 2, 4, 7
	f.Add(`1`, uint16(20_000), uint16(2000), uint8(payload)) // json.Indent makes 83 MiB of this
	f.Add(`1`, uint16(15_000), uint16(2000), uint8(all))
	f.Add(`[]`, uint16(1), uint16(10_500), uint8(all)) // too deep for package json
	f.Add(`1e131071`, uint16(100), uint16(1), uint8(headers|properties))
	f.Add(`1e131071`, uint16(7), uint16(1), uint8(all))
	f.Add(`"<&'>"`, uint16(60_000), uint16(1), uint8(all))
	f.Add(`{"a": ["]", "[", {}], "é": "\u001b"}`, uint16(3), uint16(20), uint8(all))
	f.Add("\x00\xff<", uint16(60_000), uint16(0), uint8(payload)) // no JSON, so it goes into payload_bytes
	p := newTestPage(f)
	id := p.insert(1, "DEAD", "no queue")[0]
	handler := p.newLocalHandler()
	f.Fuzz(func(t *testing.T, element string, count, depth uint16, columns uint8) {
		if len(element)*int(count) > 2*admin.MaxServedPayload {
			t.Skip("takes too long")
		}
		text := strings.Repeat("[", int(depth)) + strings.Repeat(element+",", int(count)) + "0" + strings.Repeat("]", int(depth))
		statement, value := `update outbox.events set payload_bytes = null, payload = case when $2::int & 1 > 0 then $1::text::json end,
			headers = case when $2 & 2 > 0 then json_build_object('h', $1::text::json) end,
			properties = case when $2 & 4 > 0 then $1::text::json end`, any(text)
		if depth == 0 || !json.Valid([]byte(element)) {
			statement, value = "update outbox.events set payload = null, payload_bytes = $1, headers = null, properties = to_jsonb($2::int)", []byte(text)
		}
		_, err := p.db.Exec(t.Context(), statement, value, int(columns))
		if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && (pgErr.Code[:2] == "22" || pgErr.Code[:2] == "54") {
			t.Skip("PostgreSQL rejects the value: ", err)
		} else if err != nil {
			t.Fatal(err)
		}
		var size int // of the parts that are small enough to be read
		err = p.db.QueryRow(t.Context(), `select least(coalesce(octet_length(payload::text), octet_length(payload_bytes), 0), 4 << 20)
			+ least(coalesce(octet_length(headers::text), 0), 1 << 20) + least(coalesce(octet_length(properties::text), 0), 1 << 20)
			from outbox.events`).Scan(&size)
		if err != nil {
			t.Fatal(err)
		}
		const overhead, shown = 4 << 20, 3 * 64 << 10
		page, allocated := getAndMeasure(t, handler, "/ui/events/"+id)
		if len(page) > 20_000+30*min(size, shown) || allocated > overhead+10*size+400*min(size, shown) {
			t.Errorf("for %d bytes, the page has %d bytes and allocates %d", size, len(page), allocated)
		}
		if _, allocated := getAndMeasure(t, handler, "/api/events/"+id); allocated > overhead+60*size {
			t.Errorf("for %d bytes, the API allocates %d", size, allocated)
		}
	})
}

// TestLongTexts checks that no view reads long errors and reasons in full, and that no list reads the payloads.
func TestLongTexts(t *testing.T) {
	p := newTestPage(t)
	ids := p.insert(2, "DEAD", "no queue")
	const size = 5 << 20
	p.exec(`update outbox.events set last_error = id || repeat('x', $1::int), payload = to_json(repeat('x', $1)), holds_key = true,
		ordering_key = id`, size)
	p.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key, waits_for, waits_on, holds_key)
		select 'order', '1', 'order.paid', '{}', ordering_key, 'key', ordering_key, true from outbox.events`)
	p.exec("select outbox.discard(array[$1::uuid], repeat('x', $2::int), os_user => repeat('x', $2))", ids[0], size)
	p.exec("select outbox.pause('order.paid', repeat('x', $1::int), repeat('x', $1))", size)
	handler := p.newLocalHandler()
	for _, path := range []string{
		"/ui/", "/ui/events", "/ui/events/" + ids[0], "/ui/failures", "/ui/held", "/ui/pauses", "/ui/audit", "/api/status", "/api/events", "/api/held",
	} {
		if body, allocated := getAndMeasure(t, handler, path); allocated > size || !strings.Contains(body, "xxxxxxxx") {
			t.Errorf("%s allocates %d bytes, or lacks the beginning of the text: %.2000s", path, allocated, body)
		}
	}
}
