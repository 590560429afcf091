package integration_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// chartMemoryLimit is the memory that the Helm chart allows, in MiB.
const chartMemoryLimit = 256

// wantWithinChartLimit checks the most memory that the process has had so far.
func (p *process) wantWithinChartLimit() {
	p.tb.Helper()
	peak := p.peakMemory()
	p.tb.Logf("%d MiB resident at most", peak)
	if peak > chartMemoryLimit {
		p.tb.Errorf("%d MiB resident, want %d at most", peak, chartMemoryLimit)
	}
}

// The collector is down, so all spans stay in memory.
//
//test:slow builds another relay, and sends large events
func TestTracesDoNotUseUpMemory(t *testing.T) {
	t.Parallel()
	const traceparent = `"traceparent": "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"`
	paddedTracestate := func(size int) string {
		return fmt.Sprintf(`('{%s, "tracestate": "a=1' || repeat(' ', %d) || '"}')::json, null`, traceparent, size)
	}
	for name, test := range map[string]struct {
		headersAndProperties string
		events               int
	}{
		"objects in properties":       {`'{` + traceparent + `}', ('{"type": [' || repeat('{},', 5000000) || '{}]}')::json`, 1},
		"tracestate too long to send": {paddedTracestate(15_000_000), 30},
		"many long tracestates":       {paddedTracestate(120_000), 2500},
	} {
		t.Run(name, func(t *testing.T) {
			o := newOutbox(t)
			o.exec("insert into " + o.events + ` (aggregate_type, aggregate_id, event_type, payload, headers, properties)
				select 'test', '1', 'traced', '{}', ` + test.headersAndProperties + " from generate_series(1, " + strconv.Itoa(test.events) + ")")
			collector, err := net.Listen("tcp", "127.0.0.1:0") // it never answers
			must(t, err)
			defer func() { _ = collector.Close() }()
			relay := o.running(plain).relay("--lease=10m", "--otlp-endpoint=http://"+collector.Addr().String()).ready()
			// The relay counts an event after it has traced it.
			o.eventually("all are counted as DEAD", func() bool { return relay.metric("outbox_dead_total") == float64(test.events) })
			relay.wantWithinChartLimit()
		})
	}
}

// Many clients send a request, or its beginning, and never read the answer.
//
//test:slow builds another relay, and opens thousands of connections
func TestRequestsDoNotUseUpMemory(t *testing.T) {
	t.Parallel()
	const (
		viewerToken   = "the-token-of-viewers"
		operatorToken = "the-token-of-operators"
		largeID       = "0191e9a0-0000-7000-8000-000000000001"
	)
	o := newOutbox(t)
	o.exec("insert into "+o.events+` (id, status, aggregate_type, aggregate_id, event_type, payload, headers, properties)
		select $1, 'DEAD', 'test', '1', 'large', to_json(repeat('<', 4000000)), part, part from json_build_object('h', repeat('<', 1000000)) part`, largeID)
	// JSON needs six bytes for each control character.
	o.exec("insert into " + o.events + ` (status, aggregate_type, aggregate_id, event_type, ordering_key, last_error, payload)
		select 'DEAD', short, short, short, repeat(chr(1), 511), repeat('📮', 1000), '{}' from repeat(chr(1), 255) short, generate_series(1, 10000)`)

	shortHeaders := func(size int) string {
		var headers strings.Builder
		for i := int64(0); headers.Len() < size; i++ {
			headers.WriteString(strconv.FormatInt(i, 36) + ":\n")
		}
		return headers.String()
	}
	const form = "Content-Type: application/x-www-form-urlencoded\r\n"
	const viewer = "Authorization: Bearer " + viewerToken + "\r\n"
	const operator = "Authorization: Bearer " + operatorToken + "\r\nContent-Type: application/json\r\n"
	for name, test := range map[string]struct {
		clients                int
		request, headers, body string
		missingBytes           int // of the body
	}{
		"sign-ins with too many headers": {500, "POST /ui/sign-in", form + shortHeaders(60_000), "", 1},
		"sign-ins with many headers":     {2000, "POST /ui/sign-in", form + shortHeaders(19_000), "", 1},
		"long sign-outs":                 {500, "POST /ui/sign-out", form, strings.Repeat("a", 1_000_000), 1},
		"metrics":                        {500, "GET /metrics", "Accept-Encoding: gzip\r\n", "", 0},
		"profiles":                       {500, "GET /debug/pprof/heap", viewer, "", 0},
		"large event from the API":       {16, "GET /api/events/" + largeID, viewer, "", 0},
		"large event on the page":        {100, "GET /ui/events/" + largeID, "", "", 0},
		"long lists":                     {100, "GET /api/events?limit=1000", viewer, "", 0},
		"previews":                       {8, "POST /api/redeliver", operator, `{"filter": {"status": ["DEAD"]}, "dry_run": true}`, 0},
		"bodies of another shape":        {100, "POST /api/discard", operator, `{"a": [` + strings.Repeat(`{"":0},`, 140_000) + `0]}`, 0},
	} {
		t.Run(name, func(t *testing.T) {
			own := *o
			own.tb = t
			relay := own.running(plain).relay("--viewer-token="+viewerToken, "--api-token="+operatorToken, "--pprof").ready()
			request := fmt.Sprintf("%s HTTP/1.1\r\nHost: localhost\r\nCookie: %s\r\nContent-Length: %d\r\n%s\r\n%s",
				test.request, relay.signIn(viewerToken), len(test.body)+test.missingBytes, test.headers, test.body)
			relay.flood(test.clients, request)
			relay.wantWithinChartLimit()
			if status, _ := relay.answer("/healthz"); status != http.StatusOK {
				t.Errorf("/healthz: status %d", status)
			}
		})
	}
}

// signIn signs in at the operations page, and returns the value for the header Cookie.
func (p *process) signIn(token string) string {
	p.tb.Helper()
	client := http.Client{
		Transport:     &http.Transport{DisableKeepAlives: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	response, err := client.PostForm("http://"+p.httpAddr+"/ui/sign-in", url.Values{"token": {token}})
	must(p.tb, err)
	must(p.tb, response.Body.Close())
	cookie, _, _ := strings.Cut(response.Header.Get("Set-Cookie"), ";")
	return cookie
}

// flood sends a request on each of many connections, which stay open until the test ends. It returns when each has got the first byte of an
// answer, was closed by the relay, or has lasted for floodTime. On a slow machine the relay may by then have less in memory than it could.
func (p *process) flood(clients int, request string) {
	p.tb.Helper()
	const floodTime = 5 * time.Second
	var sending sync.WaitGroup
	defer sending.Wait()
	for range clients {
		conn, err := net.Dial("tcp", p.httpAddr)
		must(p.tb, err)
		p.tb.Cleanup(func() { _ = conn.Close() })
		must(p.tb, conn.SetDeadline(time.Now().Add(floodTime)))
		sending.Go(func() {
			_, _ = io.WriteString(conn, request) // the relay may close the connection at any time
			_, _ = conn.Read(make([]byte, 1))
		})
	}
}
