package integration_test

import (
	"regexp"
	"testing"
)

// awaitStatus waits until the output of status matches a regular expression, in which a dot also matches a line break, and returns it.
func (o *outbox) awaitStatus(expression string) (said string) {
	o.tb.Helper()
	o.eventually("status says "+expression, func() bool {
		_, said = o.run("status", "--schema="+o.schema)
		return regexp.MustCompile("(?s)" + expression).MatchString(said)
	})
	return said
}

// loseNotification inserts events while the trigger is disabled, until the relay counts one as missed. One may not be enough, because
// the claims of the relay's start can still find it.
func (o *outbox) loseNotification(l *ledger, c *consumer, relay *process) {
	o.tb.Helper()
	o.eventually("a notification counts as missed", func() bool {
		if c.events() == l.count() {
			o.insert(l, "silent", 1)
		}
		return relay.metric("outbox_missed_notifications_total") > 0
	})
}

//test:slow waits for the scans and the reports of three relays
func TestAdviceOnTheScanIntervalStaysTrueWhenItIsFollowed(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.exec("alter table " + o.events + " disable trigger events_notify")
	c := o.consume()
	l := newLedger()
	relay := o.relay("--scan-interval=1100ms").ready()
	o.loseNotification(l, c, relay)

	said := o.awaitStatus(`First mend the notifications: see the problem "notify trigger" above`)
	o.exec(find(t, `alter table \S+ enable trigger \w+`, said))
	o.awaitStatus(`Choose 1s: in the last day, [1-9]\d* of \d+ events had to wait`)

	relay.kill()
	o.insert(l, "later", 1)
	relay = o.relay("--scan-interval=1s").ready()
	o.awaitStatus(`Keep 1s: in the last day, [1-9]\d* of \d+ events had to wait`)
	o.reconcile(l, c)

	// A day later, only the events of the second relay count.
	o.exec("update outbox.relays set reported_at = now() - interval '25 hours' where instance <> (select instance from outbox.owner)")
	o.awaitStatus(`Choose 5s: no event had to wait`)
	relay.stop()
	relay = o.relay("--scan-interval=5s").ready()
	o.awaitStatus(`Keep 5s: no event had to wait`)
	relay.stop()
}
