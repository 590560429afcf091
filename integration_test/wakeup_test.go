package integration_test

import (
	"context"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/event"
)

// In most of these tests the scan is an hour away. So an event whose wake-up was lost is not late but lost, unless another
// event's wake-up finds it: hence each round waits until all its events were consumed.

// Sixteen writers keep the relay between sleep and wake.
func TestNoWakeUpIsLost(t *testing.T) {
	repeatIfStalled(func(t *testing.T) {
		const writers, rounds = 16, 250
		o := newOutbox(t)
		c := o.consume()
		relay := o.relay(noScan).ready()
		l := newLedger()
		o.inRounds(l, c, writers, rounds, func(ctx context.Context, w *writer) error {
			return w.write(ctx, transaction{events: 1, business: lasting(rand.N(30 * time.Millisecond))})
		})
		if duplicates := o.reconcile(l, c); duplicates != 0 {
			t.Errorf("%d events came twice", duplicates)
		}
		relay.scanFoundNothing()
		relay.stop()
	})(t)
}

// Each round is a burst, in which most writers do not notify. Nobody comes after the last of them, because the next round begins when all
// events are consumed.
func TestLastWriterOfABurstIsFound(t *testing.T) {
	repeatIfStalled(func(t *testing.T) {
		const writers, rounds = 16, 60
		o := newOutbox(t)
		c := o.consume()
		relay := o.relay(noScan, "--batch-size=5").ready()
		l := newLedger()
		o.inRounds(l, c, writers, rounds, func(ctx context.Context, w *writer) error {
			if err := w.write(ctx, transaction{events: 1}); err != nil {
				return err
			}
			return w.write(ctx, transaction{events: 1})
		})
		o.reconcile(l, c)
		relay.scanFoundNothing()
		relay.stop()
	})(t)
}

// inRounds lets writers work at once, again and again. Each round begins when all events of the last one were consumed.
func (o *outbox) inRounds(l *ledger, c *consumer, writers, rounds int, work func(context.Context, *writer) error) {
	o.tb.Helper()
	all := make([]*writer, writers)
	for i := range all {
		all[i] = &writer{o: o, conn: o.connect(), ledger: l}
		defer func() { _ = all[i].conn.Close(context.Background()) }()
	}
	for range rounds {
		round, ctx := errgroup.WithContext(o.tb.Context())
		for _, w := range all {
			round.Go(func() error { return work(ctx, w) })
		}
		must(o.tb, round.Wait())
		o.eventually("the round is consumed", func() bool { return c.events() == l.count() })
	}
}

// commitOneByOne lets writers commit single events, each with a random pause between INSERT and COMMIT.
func (o *outbox) commitOneByOne(l *ledger, writers, each int, longestPause time.Duration) {
	o.tb.Helper()
	o.writers(l, writers, func(ctx context.Context, w *writer) error {
		for range each {
			if err := w.write(ctx, transaction{events: 1, business: lasting(rand.N(longestPause))}); err != nil {
				return err
			}
		}
		return nil
	})()
}

func (p *process) scanFoundNothing() {
	p.tb.Helper()
	if n := p.metric(`outbox_events_claimed_total{reason="scan"}`); n != 0 {
		maybeStalled(p.tb, "%v events were found by the scan", n)
	}
	p.missedNothing()
}

func (p *process) missedNothing() {
	p.tb.Helper()
	if n := p.metric("outbox_missed_notifications_total"); n != 0 {
		maybeStalled(p.tb, "%v notifications were missed", n)
	}
}

func TestWithoutTheTriggerTheScanFindsAllAndTells(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.exec("drop trigger events_notify on " + o.events)
	c := o.consume()
	relay := o.relay("--scan-interval=1s").ready()
	l := newLedger()
	o.commitOneByOne(l, 4, 50, 100*time.Millisecond)
	o.reconcile(l, c)
	var inserted time.Time
	o.eventually("missed notifications are counted", func() bool {
		if time.Since(inserted) > 3*time.Second { // one event at a time, for which the relay has had time to fall asleep
			o.insert(l, "alone", 1)
			inserted = time.Now()
		}
		return relay.metric("outbox_missed_notifications_total") > 0
	})
	o.reconcile(l, c)
	o.eventually("the log tells of it", func() bool {
		return strings.Contains(relay.log.String(), "the scan found events without a notification")
	})
	relay.stop()
}

func TestWithoutNotificationsTheScanFindsAll(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	relay := o.relay("--wake=none", "--scan-interval=1s").ready()
	l := newLedger()
	o.commitOneByOne(l, 4, 50, 100*time.Millisecond)
	o.reconcile(l, c)
	if n := relay.metric("outbox_missed_notifications_total"); n != 0 {
		t.Errorf("%v notifications were missed, though none were asked for", n)
	}
	relay.stop()
}

// While the listener is away no notification arrives; the poll after each reconnect has to find what came in between. The next event is
// committed only when the last was consumed, so that none is found on behalf of another.
func TestEventsWaitNoLongerThanForTheListenersReconnect(t *testing.T) {
	repeatIfStalled(func(t *testing.T) {
		const terminations = 20
		o := newOutbox(t)
		c := o.consume()
		relay := o.relay(noScan).ready()
		l := newLedger()
		for terminated := 0; terminated < terminations; {
			terminated += o.terminateListener()
			for range 1 + rand.IntN(10) {
				o.insert(l, "alone", 1)
				o.eventually("it is consumed", func() bool { return c.events() == l.count() })
			}
		}
		o.reconcile(l, c)
		relay.missedNothing() // a scan may find events, because there is one each second while the listener is away
		relay.stop()
	})(t)
}

// isListener is the condition for sessions in pg_stat_activity that listen. It recognizes them by their last statement.
const isListener = `datname = current_database() and application_name like 'outbox-relay %'
	and query ~ '^listen |tcp_keepalives_idle'`

// terminateListener ends the sessions that listen, and returns how many.
func (o *outbox) terminateListener() int {
	o.tb.Helper()
	return o.count("select count(pg_terminate_backend(pid)) from pg_stat_activity where " + isListener)
}

// The transaction has inserted its event before the relay started, and commits after later events.
func TestLongTransactionIsSeenAfterItsCommit(t *testing.T) {
	repeatIfStalled(func(t *testing.T) {
		o := newOutbox(t)
		c := o.consume()
		l := newLedger()
		inserted, commit := make(chan struct{}), make(chan struct{})
		wait := o.writers(l, 1, func(ctx context.Context, w *writer) error {
			return w.write(ctx, transaction{events: 1, business: func() { close(inserted); <-commit }})
		})
		<-inserted
		relay := o.relay(noScan).ready()
		o.insert(l, "another", 100)
		o.eventually("the others do not wait for it", func() bool { return c.events() == 100 })
		close(commit)
		wait()
		o.reconcile(l, c)
		relay.scanFoundNothing()
		relay.stop()
	})(t)
}

// An ORM sets available_at to its own "now", which is later than the start of the transaction. Such an event is not a scheduled one.
func TestLostNotificationIsExplainedIfTheProducerSetsAvailableAt(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.exec("alter table " + o.events + " disable trigger events_notify")
	c := o.consume()
	relay := o.relay("--scan-interval=2s").ready()
	l := newLedger()
	const scans = `outbox_wakeups_total{reason="scan"}`
	var id string
	o.eventually("an event has waited long for the scan", func() bool {
		before := max(relay.metric(scans), 1) // not the first scan, because the first claim may come after it
		o.eventually("a scan", func() bool { return relay.metric(scans) > before })
		o.insertDue(l, "from an ORM", 1, "clock_timestamp()")
		o.allPublished()
		return o.pool.QueryRow(t.Context(), "select id::text from "+o.events+
			" where available_at > created_at and claimed_at > available_at + $1::interval", event.LateThreshold).Scan(&id) == nil
	})
	o.reconcile(l, c)
	o.eventually("all count as missed", func() bool { return relay.metric("outbox_missed_notifications_total") == float64(l.count()) })
	if n := relay.metric(`outbox_events_claimed_total{reason="scan"}`); n != float64(l.count()) {
		t.Errorf("the scan found %v of %d events", n, l.count())
	}
	if _, said := o.run("show", id, "--schema="+o.schema); !strings.Contains(said, "no notification came") {
		t.Errorf("show does not name the cause:\n%s", said)
	}
	relay.stop()
}
