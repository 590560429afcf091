package web_test

import (
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/web"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// The page begins with the worst outbox. Links, forms and the sign-in stay within an outbox, also behind a proxy and with an odd name.
func TestManyOutboxes(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	conn, err := p.db.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Release()
	for _, schema := range []string{"fine", "locked"} {
		if err := sql.Migrate(t.Context(), conn.Conn(), schema, nil); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := conn.Exec(t.Context(), "begin; lock table locked.events"); err != nil {
		t.Fatal(err)
	}
	id := p.insert(1, "DEAD", "no queue")[0]
	const odd, oddPath = "x/<b>?", "/proxy/ui/outboxes/x%2F%3Cb%3E%3F/"
	b := p.open("/proxy", func(o *web.Options) {
		o.Outboxes = &admin.Directory{Timeout: stacktest.Timeout, List: func() []admin.ServedOutbox {
			return []admin.ServedOutbox{
				{Name: "fine", Schema: "fine", DB: p.db},
				{Name: "locked", Schema: "locked", DB: p.db},
				{Name: odd, Schema: "outbox", DB: p.db},
				{Name: "unreachable", DatabaseProblem: "no route"},
			}
		}}
	})
	wantPath := func(want string) {
		t.Helper()
		if got := b.url.EscapedPath(); got != want {
			t.Fatalf("at %s, want %s", got, want)
		}
	}
	b.get("outboxes/unknown/") // must not reveal which names exist
	wantPath("/proxy/ui/sign-in")
	b.get(oddPath + "events")
	b.post("sign-in", url.Values{"token": {operatorToken}, "next": {b.link(`name="next" value="([^"]*)"`)}})
	wantPath(oddPath + "events")

	b.get(b.link(`href="([^"]*)">Outboxes`))
	b.want(200, "Problems in 3 of 4 outboxes")
	if !regexp.MustCompile(`(?s)>locked<.*is locked by pid.*>unreachable<.*no route.*>x/&lt;b&gt;\?<.*"DEAD">1<.*>fine<`).MatchString(b.text) {
		t.Errorf("wrong list: %s", b.main())
	}
	b.get(b.link(`href="([^"]*)">x/`))
	b.want(200, "1 event will not be tried again")
	b.get("find?id=" + id)
	b.want(200, "outbox-relay redeliver --outbox NAME "+id)
	b.get(b.link(`href="([^"]*)">Discard<`))
	b.post(b.link(`action="([^"]*change)"`), url.Values{"action": {"discard"}, "id": {id}, "reason": {"why"}})
	if p.count("DISCARDED") != 1 || !strings.Contains(b.log.String(), "outbox="+odd) {
		t.Errorf("not discarded, or not logged: %s\n%s", b.main(), b.log.String())
	}
	b.get(b.link(`primary" href="([^"]*)">Overview`))
	wantPath(oddPath)
	b.post("pause", url.Values{"reason": {"why"}})
	wantPath(oddPath + "pauses")

	b.get("../locked/")
	b.want(200, "table events is locked by pid")
	p.exec("insert into fine.owner (term, instance) select 1, 'test/1' from setval('fine.heartbeat', 1e15::bigint)")
	b.get("../fine/")
	b.want(200, "All is well")
	b.get("events/" + id)
	b.want(404)
	b.get(b.link(`href="([^"]*style.css)"`))
	b.want(200)
	b.get("/proxy/ui/outboxes/unknown/")
	b.want(404, "no such outbox")
	b.get("/proxy/ui/outboxes/fine")
	wantPath("/proxy/ui/outboxes/fine/")
	b.post(b.link(`action="([^"]*sign-out)"`), url.Values{})
	wantPath("/proxy/ui/sign-in")
}
