package web_test

import (
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/operations/web"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

func TestEvents(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	ids := p.insert(60, "DEAD", "no queue")
	p.insert(1, "PUBLISHED", "")
	b := p.open("", nil).signIn(viewerToken)
	b.get("events")
	b.want(200, "PUBLISHED", `rel="next"`)
	b.get("events?status=dead&order=oldest&error=QUEUE")
	b.want(200, ids[0], ids[49], `value="DEAD" checked`, `value="QUEUE"`)
	if strings.Contains(b.text, ids[50]) || strings.Contains(b.text, "Redeliver") {
		t.Errorf("the page has more events, or buttons that a viewer can't use: %s", b.text)
	}
	b.get(b.link(`rel="next" href="([^"]+)"`))
	b.want(200, ids[50], ids[59], "First page")
	if strings.Contains(b.text, ids[49]) || strings.Contains(b.text, `rel="next"`) {
		t.Errorf("the second page is wrong: %s", b.text)
	}
	b.get("events?since=soon&aggregate_id=7")
	b.want(200, "since must be a time", `value="7"`)
	b.get("events?until=0001-01-01")
	b.want(200, "No such events")
	for _, query := range []string{"event_type=100%", "event_type=a;b", "event_type=%00", "event_type=%ff"} {
		b.get("change?action=discard&status=DEAD&" + query)
		b.want(400, "This URL is incomplete or damaged")
	}
	b.get("events?after=x")
	b.want(200, "cursor")
	b.get("events?status=FAILED")
	b.want(200, "No such events")
	b.get("find?id=" + ids[3])
	b.want(200, "Event "+ids[3])
	b.get("../find?id=42")
	b.want(400, "is a UUID")
}

func TestEventThatAConsumerHasGivenUp(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	id := p.insert(2, "PUBLISHED", "")[0]
	p.exec("select outbox.give_up('billing & co', $1, '<no total>'), outbox.first_seen('stock', $1)", id)
	p.exec(`insert into outbox.relays (instance, report) values ('host/1', '{"routing": {"exchange": "shop", "routing_key": "all"}}')`)
	b := p.open("", nil).signIn(operatorToken)
	b.get("events/" + id)
	b.want(200, "PUBLISHED, but given up by", "given up after 1 attempt", "&lt;no total&gt;", "<dt>stock</dt><dd>handled",
		"<dt>exchange</dt><dd>shop<", "<dt>routing key</dt><dd>all<", "computed from the settings that relay host/1 reported")
	b.get(b.link(`href="([^"]+)">All events that it has given up`))
	b.want(200, id)
	b.get(b.link(`href="([^"]+)">Redeliver all that match`))
	b.want(200, "Redeliver 1 event?")
}

func TestEvent(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	id := p.insert(1, "FAILED", "no queue is bound")[0]
	b := p.open("/prefix", nil).signIn(operatorToken)
	b.get("events/" + id)
	b.want(200, "FAILED: will be tried again by itself in", "attempt 1 returned, code 312", "no queue is bound", "next attempt",
		"&#34;total&#34;: 99", "../change?action=redeliver&amp;id="+id, `href="../static/style.css"`)
	b.get("../events/00000000-0000-7000-8000-000000000000")
	b.want(404, "there is no event")
	b.get("../events/42")
	b.want(400, "is a UUID")

	p.exec(`update outbox.events set status = 'PUBLISHED', published_at = now(), claimed_at = now() - interval '3 seconds',
		wake = 'scan', timeline = null,
		ordering_key = 'a key' where id = $1`, id)
	b.get(id)
	b.want(200, "published: RabbitMQ has confirmed it", "found by the scan", "3s until it was published", `events?ordering_key=a%20key`)

	p.exec(`update outbox.events set payload = null, payload_bytes = '\x00ff41', properties = '{"priority": 5}', mandatory = false`)
	b.get(id)
	b.want(200, "bytea, 3 bytes", "00 ff 41", "&#34;priority&#34;: 5", "even if no queue is bound")
}

// TestHostileData inserts an event in which every text tries to break out of the page.
func TestHostileData(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	const hostile = `"'></td><script>alert(1)</script><img src=x onerror=alert(2)> javascript:alert(3) {{.}}`
	id := p.insert(1, "DEAD", hostile)[0]
	p.exec(`update outbox.events set event_type = $2::text, aggregate_type = $2::text, aggregate_id = $2::text,
		ordering_key = $2::text, routing_key = $2::text, exchange = $2::text, content_type = $2::text, payload = to_jsonb($2::text), headers = jsonb_build_object($2::text, $2::text),
		properties = to_jsonb($2::text) where id = $1`, id, hostile)
	b := p.open("", nil).signIn(operatorToken)
	query := url.QueryEscape(hostile)
	for _, link := range []string{
		"./", "events", "events?error=" + query + "&event_type=" + query + "&since=" + query, "events?after=" + query, "events?status=" + query,
		"find?id=" + query, "held", "failures", "audit", "change?action=" + query, "change?action=redeliver&error=" + query,
		"change?action=discard&id=" + id, "sign-in?next=" + query, "nothing/" + query, "events/" + id,
	} {
		address := *b.url
		b.get(link)
		if b.code >= 500 {
			t.Errorf("%s: status %d: %s", link, b.code, b.text)
		}
		for _, part := range []string{"<script>alert", "<img", `"javascript:`, "ZgotmplZ"} {
			if strings.Contains(b.text, part) {
				t.Errorf("%s contains %q: %s", link, part, b.text)
			}
		}
		b.url = &address
	}
}

// TestLockedTable checks that a search that takes too long says how to narrow it.
func TestLockedTable(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	const readTimeout = 15 * time.Second
	b := p.open("", func(o *web.Options) { o.ReadTimeout = readTimeout }).signIn(viewerToken)
	tx, err := p.db.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(t.Context()) }()
	if _, err := tx.Exec(t.Context(), "lock table outbox.events"); err != nil {
		t.Fatal(err)
	}
	b.get("events")
	b.want(200, "This search takes too long")

	// Several browsers show the overview.
	var requests sync.WaitGroup
	var reads atomic.Int32
	others := p.open("", func(o *web.Options) {
		o.OperatorToken, o.ViewerToken, o.ReadTimeout = "", "", readTimeout
		o.FindConnectionProblems = func(string) []setup.Finding { reads.Add(1); return nil }
	})
	before := reads.Load()
	for range 8 {
		requests.Go(func() {
			browser := &browser{t: t, client: others.client, url: others.url}
			browser.get("./")
			browser.want(200, "the outbox can&#39;t be read", "a session holds a lock")
		})
	}
	requests.Wait()
	if n := reads.Load() - before; n >= 8 {
		t.Errorf("8 browsers caused %d reads, want one", n)
	}
}
