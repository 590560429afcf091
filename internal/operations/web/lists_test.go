package web_test

import (
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestHeld(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	b := p.open("", nil).signIn(operatorToken)
	b.get("held")
	b.want(200, "No ordering key waits")
	ids := p.insert(2, "DEAD", "no queue")
	p.exec("update outbox.events set ordering_key = 'order 1', holds_key = true where id = $1", ids[0])
	p.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key, waits_for, waits_on, holds_key)
		values ('order', '1', 'order.paid', '{}', 'order 1', 'key', 'order 1', true)`)
	b.get("held")
	b.want(200, "order 1", ids[0], `data-label="Waiting events">1<`)
	b.get("./")
	b.want(200, "2 events will not be tried again (DEAD)", "wait for a FAILED or DEAD one in 1 ordering key", "<small>1 held</small>")
	b.get("events?status=PENDING")
	b.want(200, "PENDING (held)", "waits for an earlier event with the ordering key order 1")
	b.get(b.link(`href="([^"]+)">order.paid`))
	b.want(200, "PENDING (held)")
}

func TestChartsOutlastARelay(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	p.exec(`insert into outbox.relays (instance, report) values ('ended/1', jsonb_build_object('history', jsonb_build_array(
		jsonb_build_object('at', now() - interval '5 minutes', 'published', 1234, 'failures', 56, 'backlog', 78))))`)
	p.open("", nil).signIn(viewerToken).want(200, "1,234 in all", "56 in all", "up to 78")
}

// TestOutage checks that the overview says what is wrong even if the database does not answer.
func TestOutage(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	b := p.open("", nil).signIn(viewerToken)
	b.want(200, "All is well", "connected")
	p.problems = doctor.JudgeConnections("", "connection refused", "")
	stacktest.Eventually(t, "the database answers within outageTimeout", func() bool {
		b.get("./")
		return !strings.Contains(b.text, "the outbox can&#39;t be read")
	})
	b.want(200, "RabbitMQ takes no events", "connection refused", "not available")
	p.problems = nil
	p.exec("alter table outbox.events disable trigger events_notify")
	b.get("./")
	b.want(200, "trigger events_notify is disabled")
	p.exec("alter table outbox.events rename to gone")
	b.get("./")
	b.want(200, "the outbox can&#39;t be read")
	p.problems = doctor.JudgeConnections("", "connection refused", "")
	b.get("./")
	b.want(200, "RabbitMQ takes no events", "the outbox can&#39;t be read")
	p.problems = nil
	b.get("events")
	b.want(503, "outbox-relay migrate")
	p.db.Close()
	b.get("./")
	b.want(200, "the outbox can&#39;t be read", "closed pool")
}

// TestStuckQueue does what a person on call does when a queue was not bound: look at the overview, see the cause, and redeliver all events.
func TestStuckQueue(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	b := p.open("", nil)
	b.signIn(operatorToken)
	b.get("failures")
	b.want(200, "No event has failed")
	b.get("audit")
	b.want(200, "No operator has changed an event yet")

	p.insert(300, "FAILED", `no queue is bound to exchange "outbox" with routing key "order.placed"`)
	b.get("./")
	b.want(200, "300 events could not be sent (FAILED)")
	b.get(b.link(`href="([^"]+)">See the causes`))
	b.want(200, "300 events", "no queue is bound to exchange", "bind a queue")
	b.get(b.link(`href="([^"]+)">Redeliver them`))
	b.want(200, "Redeliver 300 events?")
	b.confirm("reason", "queue bound", "by", "ann")
	b.want(200, "300 events will be sent again")
	b.get(b.link(`href="([^"]+)">Audit`))
	b.want(200, "queue bound", "ann", "redeliver", "<summary>300</summary>", "and more")
	if n := p.count("PENDING"); n != 300 {
		t.Errorf("%d events are PENDING", n)
	}

	p.exec(`insert into outbox.audit (action, db_user, reason, event_ids)
		select 'discard', 'ann', 'entry ' || n, '{}' from generate_series(1, 60) n`)
	b.get("audit")
	b.want(200, "entry 60", "entry 11")
	b.get(b.link(`rel="next" href="([^"]+)"`))
	b.want(200, "entry 10", "entry 1<", "queue bound")
	if strings.Contains(b.text, "Older entries") {
		t.Errorf("the last page has a next one: %s", b.text)
	}
	b.get("audit?before=x")
	b.want(400, "number of an entry")
}

func TestOverviewNamesTheOwner(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	b := p.open("", nil).signIn(operatorToken)
	b.get("")
	b.want(200, "All is well", "Relay test/1 owns the outbox since <time>20", "test/1, the owner")
	p.exec(`insert into outbox.relays (instance, report) values ('test/1', '{"scan_interval_seconds": 5, "events": 9, "missed_notifications": 2,
		"listener_connected": true}')`)
	b.get("")
	b.want(200, "5s (now)", "2 of 9", "Choose 1s")
	p.exec("update outbox.owner set instance = 'test/2'")
	p.exec("select setval('outbox.heartbeat', 1)")
	b.get("")
	b.want(200, "the heartbeat of the owner test/2 is overdue", "test/1, stands by")
	p.exec("delete from outbox.owner")
	b.get("")
	b.want(200, "no relay owns the outbox")
}
