package dispatcher

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// obstacles are the ways to keep the relay from changing events. Each returns a function that ends it.
var obstacles = map[string]func(o *outbox) func(){
	"locked":     func(o *outbox) func() { return o.lock("event_type = 'stuck'") },
	"refused":    func(o *outbox) func() { return o.refuse("old.event_type = 'stuck'", "raise 'no'") },
	"suppressed": func(o *outbox) func() { return o.refuse("old.event_type = 'stuck'", "return null") },
}

func TestEventThatCannotBeClaimedHoldsOnlyItsKey(t *testing.T) {
	t.Parallel()
	for name, obstruct := range obstacles {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			o.insert(1, "stuck", "ordering_key", "'a'")
			o.insert(1, "stuck", "bulk", "true")
			o.insert(3, "follows", "ordering_key", "'a'")
			o.insert(300, "other", "ordering_key", "n % 7")
			end := obstruct(o)
			r := o.start()
			o.await(300, "status = 'PUBLISHED'")
			o.awaitLog("the database refuses an event")
			if n := r.statementsDuring(time.Second); n > 20 || len(o.broker.sequences("follows")) > 0 {
				t.Errorf("%d statements in a second; sent %v of the same key", n, o.broker.sequences("follows"))
			}
			end()
			o.awaitFinished()
			if sent := o.broker.sequences(""); len(sent) != 305 || slices.Index(sent, 3) < slices.Index(sent, 1) {
				t.Errorf("sent %v", sent)
			}
		})
	}
}

// An event that has been taken over twice is claimed alone. That must not last for as long as its mark is refused.
func TestRefusedMarkOfAnEventThatIsClaimedAloneDelaysNoOther(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.insert(1, "stuck", "takeovers", "1", "status", "'PUBLISHING'", "term", "1", "claim_expires_at", "now()")
	o.insert(1, "other")
	allow := o.refuse("old.event_type = 'stuck' and new.status = 'PUBLISHED'", "raise 'no'")
	o.start()
	o.await(1, "event_type = 'other' and status = 'PUBLISHED'")
	allow()
	o.awaitFinished()
}

func TestEventThatCannotBeMarkedIsNotSentAgain(t *testing.T) {
	t.Parallel()
	for name, obstruct := range obstacles {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			confirm := o.broker.delayType(t.Context(), "stuck")
			o.insert(1, "stuck")
			o.insert(9, "other")
			r := o.start(func(s *settings) { s.lease, s.ScanInterval = time.Millisecond, 300*time.Millisecond })
			o.awaitSent(10, "")
			end := obstruct(o)
			confirm()
			o.await(9, "status = 'PUBLISHED'")
			o.awaitLog("the database refuses an event")
			if n := r.statementsDuring(time.Second); n > 40 {
				t.Errorf("%d statements in a second", n)
			}
			end()
			o.awaitFinished()
			if sent := o.broker.sequences(""); len(sent) != 10 {
				t.Errorf("sent %v", sent)
			}
		})
	}
}

// There are more refused events than the relay can try between two retries of the same event.
func TestRetriesLeaveTimeForNewEvents(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.insert(300, "stuck")
	o.refuse("old.event_type = 'stuck'", "perform pg_sleep(0.02); raise 'no'")
	o.start()
	o.awaitLog("the database refuses an event")
	for i := range 5 {
		o.insert(1, "other")
		o.await(i+1, "status = 'PUBLISHED'")
	}
}

//test:slow publishes 100,000 events twice
func TestVeryManyStuckEventsDoNoLastingHarm(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"locked", "refused"} {
		t.Run(name, func(t *testing.T) {
			o := newOutbox(t)
			o.insert(100_000, "stuck")
			end := obstacles[name](o)
			r := o.start(func(s *settings) { s.BatchSize = 1000 })
			o.awaitLog("new events can't be claimed")
			terms := value(r.opts.Metrics.Wakeups.WithLabelValues("scan")) // each term begins with one
			stacktest.Eventually(t, "the next term has ended", func() bool { return value(r.opts.Metrics.Wakeups.WithLabelValues("scan")) >= terms+2 })
			if r.DatabaseError() == nil || strings.Contains(o.log.String(), "database works again") {
				t.Error("the relay does not report a lasting outage")
			}
			end()
			o.awaitFinished()
			o.awaitLog("database works again")
			if sent, wrong := len(o.broker.sequences("")), o.count("attempts <> 1 or takeovers > 0"); sent != 100_000 || wrong > 0 {
				t.Errorf("%d messages were sent, and %d events were charged", sent, wrong)
			}
		})
	}
}
