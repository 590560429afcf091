package web_test

import (
	"bufio"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/operations/web"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// confirm sends the form of a preview, with the given values for its visible fields.
func (b *browser) confirm(fields ...string) {
	b.t.Helper()
	form := url.Values{}
	for _, field := range regexp.MustCompile(`<input type="hidden" name="(\w+)" value="([^"]*)">`).FindAllStringSubmatch(b.main(), -1) {
		form.Add(field[1], html.UnescapeString(field[2]))
	}
	for i := 0; i < len(fields); i += 2 {
		form.Set(fields[i], fields[i+1])
	}
	b.post("change", form)
}

func TestChange(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	ids := p.insert(5, "DEAD", "no queue is bound")
	b := p.open("/prefix", nil).signIn(operatorToken)
	b.get("events?status=DEAD")
	b.want(200, "Redeliver the chosen")

	// the chosen ones
	b.get("change?action=redeliver&id=" + ids[0] + "&id=" + ids[1] + "&id=" + ids[1])
	b.want(200, "Redeliver 2 events?", "order.placed")
	b.confirm("reason", " ")
	b.want(400, "give a reason")
	b.get("change?action=redeliver&id=" + ids[0] + "&id=" + ids[1])
	b.confirm("reason", "queue bound", "by", "ann", "rate", "fast")
	b.want(400, "the rate must be a number")
	b.get("change?action=redeliver&id=" + ids[0] + "&id=" + ids[1])
	b.confirm("reason", strings.Repeat("why ", 1000))
	b.want(400, "must be shorter")
	b.get("change?action=redeliver&id=" + ids[0] + "&id=" + ids[1])
	b.confirm("reason", "queue\x00bound")
	b.want(400, "not UTF-8")
	if n := p.count("DEAD"); n != 5 {
		t.Errorf("%d of 5 events are still DEAD before a change", n)
	}
	b.get("change?action=redeliver&id=" + ids[0] + "&id=" + ids[1])
	b.confirm("reason", "queue bound", "by", "ann", "rate", "1000")
	b.want(200, "2 events will be sent again", "2 of 2", "</html>")
	b.get("change?action=redeliver&id=" + ids[0])
	b.want(200, "would stay as they are")
	b.confirm("reason", "again")
	b.want(200, "1 event was not changed", "it is PENDING")

	// only to one queue
	queued := p.insert(1, "FAILED", "")[0]
	b.get("change?action=redeliver&id=" + queued)
	b.want(200, "Only to this queue")
	b.confirm("reason", "queue was unbound", "queue", " billing ")
	b.want(200, "1 event will be sent again")
	b.get("events/" + queued)
	b.want(200, "redelivered only to queue billing by", "now only to queue billing")
	b.get("../audit")
	b.want(200, "redeliver only to queue billing")
	p.exec("delete from outbox.events where id = $1", queued)

	// all that match, without events that are inserted after the preview
	b.get("events?status=DEAD&error=bound")
	b.get(b.link(`href="([^"]+)">Discard all that match`))
	b.want(200, "Discard 3 events?", "Exactly these events")
	p.insert(1, "DEAD", "no queue is bound")
	b.confirm("reason", "cancelled")
	b.want(200, "3 events discarded")
	if dead, pending, discarded := p.count("DEAD"), p.count("PENDING"), p.count("DISCARDED"); dead != 1 || pending != 2 || discarded != 3 {
		t.Errorf("%d DEAD, %d PENDING, %d DISCARDED; want 1, 2 and 3", dead, pending, discarded)
	}
	for link, part := range map[string]string{
		"change?action=redeliver": "choose at least one event", "change?id=" + ids[0]: "choose what to do",
		"change?action=discard&id=42":       "is a UUID",
		"change?action=discard&status=gone": "status must be",
	} {
		b.get(link)
		b.want(400, part)
	}
	if !strings.Contains(b.log.String(), `by=ann reason="queue bound"`) {
		t.Errorf("the log does not name the change: %s", b.log.String())
	}
}

// TestChangesAfterPreview checks that a change affects only events that were in the preview, and that nobody has changed since.
func TestChangesAfterPreview(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	ids := p.insert(4, "DEAD", "no queue")
	p.exec("update outbox.events set status = 'FAILED', available_at = now() + interval '1 hour' where id = $1", ids[3])
	b := p.open("", nil).signIn(operatorToken)
	b.get("change?action=discard&status=DEAD")
	b.want(200, "Discard 3 events?", "Exactly these events")
	p.exec("select outbox.redeliver(array[$1::uuid], 'queue bound')", ids[0])
	p.exec("update outbox.events set status = 'DEAD' where id = $1", ids[3])
	b.confirm("reason", "cancelled")
	b.want(200, "2 events discarded", "1 event was not changed, because the status has changed")

	// The relay publishes an event that an operator is about to redeliver.
	b.get("change?action=redeliver&id=" + ids[3])
	p.exec("update outbox.events set status = 'PUBLISHED', available_at = now(), published_at = now() where id = $1", ids[3])
	b.confirm("reason", "queue bound")
	b.want(200, "0 events will be sent again", "1 event was not changed, because the status has changed")

	p.insert(10_001, "DEAD", "no queue")
	b.get("change?action=discard&status=DEAD")
	b.want(200, "Discard 10,001 events?", "too many events to remember each one")
	p.insert(1, "DEAD", "no queue")
	b.confirm("reason", "cancelled")
	b.want(200, "10,001 events discarded")
}

// TestCloseDuringChange closes the page after the first of three events.
func TestCloseDuringChange(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	p.insert(3, "DEAD", "no queue")
	b := p.open("", nil).signIn(operatorToken)
	form := url.Values{
		"action": {"redeliver"}, "status": {"DEAD"}, "count": {"3"}, "reason": {"queue bound"}, "rate": {"0.01"},
		"csrf": {b.link(`name="csrf" value="(\w+)"`)},
	}
	response, err := b.client.PostForm(b.url.JoinPath("change").String(), form)
	if err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(response.Body)
	for lines.Scan() && !strings.Contains(lines.Text(), "1 of 3") {
	}
	_ = response.Body.Close()
	stacktest.Eventually(t, "the end of the change", func() bool { return strings.Contains(b.log.String(), "action=redeliver events=1 ") })
	if n := p.count("DEAD"); n != 2 {
		t.Errorf("%d events are still DEAD, want 2", n)
	}
}

// TestChangeDenied checks that only an operator can change events, with a form of the page itself.
func TestChangeDenied(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	id := p.insert(1, "DEAD", "no queue")[0]
	form := func(csrf string) url.Values {
		return url.Values{"action": {"redeliver"}, "id": {id}, "reason": {"x"}, "csrf": {csrf}}
	}
	visitor := p.open("", nil)
	visitor.post("change", form(""))
	visitor.want(200, "<h1>Sign in</h1>")
	viewer := p.open("", nil).signIn(viewerToken)
	viewer.get("change?action=redeliver&id=" + id)
	viewer.want(403, "only operators")
	viewer.post("change", url.Values{"action": {"redeliver"}, "id": {id}, "reason": {"x"}})
	viewer.want(403, "only operators")
	withoutToken := p.open("", func(o *web.Options) { o.OperatorToken, o.ViewerToken = "", "" })
	withoutToken.post("change", form(""))
	withoutToken.want(403, "only operators")

	operator := p.open("", nil).signIn(operatorToken)
	other := p.open("", nil).signIn(operatorToken)
	for _, csrf := range []string{"", "wrong", other.link(`name="csrf" value="(\w+)"`)} {
		operator.post("change", form(csrf))
		operator.want(403, "earlier sign-in")
	}
	operator.get("./")
	operator.post("change", url.Values{"action": {"redeliver"}, "id": {id}, "reason": {"x"}}, "Origin", "https://attacker.example")
	operator.want(403, "Another site")
	operator.get("change?action=redeliver&reason=x&id=" + id)
	operator.send(http.MethodPut, "change", "")
	if p.count("DEAD") != 1 {
		t.Error("the event was changed without permission")
	}
}
