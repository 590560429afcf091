package web_test

import (
	"net/url"
	"regexp"
	"testing"
)

func TestPause(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	send := func(b *browser, action string, form url.Values) {
		b.get("pauses")
		form.Set("csrf", regexp.MustCompile(`name="csrf" value="([^"]*)"`).FindStringSubmatch(b.text)[1])
		b.post(action, form)
	}
	viewer := p.open("", nil).signIn(viewerToken)
	send(viewer, "pause", url.Values{"reason": {"r"}})
	viewer.want(403, "only operators")

	b := p.open("/prefix", nil).signIn(operatorToken)
	send(b, "pause", url.Values{"reason": {"r"}, "event_type": {""}})
	b.want(400, "name the event type")
	send(b, "pause", url.Values{})
	b.want(400, "give a reason")
	send(b, "pause", url.Values{"reason": {"upgrade"}, "by": {"ann"}})
	b.want(200, "The whole outbox is paused", "by ann: upgrade")
	b.get("./")
	b.want(200, "verdict warn", ">the outbox was paused")
	send(b, "pause", url.Values{"reason": {"r"}, "event_type": {"order.placed"}})
	b.want(200, "is paused", "check its spelling")
	send(b, "resume", url.Values{"reason": {"r"}})
	b.want(200, "Event type order.placed is paused")
	send(b, "resume", url.Values{"reason": {"r"}, "event_type": {"order.placed"}})
	b.want(200, "Nothing is paused")
	b.get("audit")
	b.want(200, "<td>resume", "type order.placed", "the whole outbox")
}
