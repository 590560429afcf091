package integration_test

import (
	"context"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

// In most of these tests the scan is an hour away. So an event whose wake-up was lost is not late but lost, unless another
// event's wake-up finds it: hence each round waits until all its events were consumed.

// Sixteen writers keep the relay between sleep and wake. Every other round is a burst, in which most writers do not notify. Nobody comes after
// the last of them, because the next round begins when all events are consumed.
func TestNoWakeUpIsLost(t *testing.T) {
	t.Parallel()
	const writers, rounds = 16, 60
	o := newOutbox(t)
	c := o.consume()
	relay := o.relay(noScan, "--batch-size=5").ready()
	l := newLedger()
	all := make([]*writer, writers)
	for i := range all {
		all[i] = &writer{o: o, conn: o.connect(), ledger: l}
	}
	for n := range rounds {
		round, ctx := errgroup.WithContext(t.Context())
		for _, w := range all {
			one := transaction{events: 1}
			if n%2 == 0 {
				one.business = lasting(rand.N(30 * time.Millisecond))
			}
			round.Go(func() error { return w.write(ctx, one) })
		}
		must(t, round.Wait())
		o.eventually("the round is consumed", func() bool { return c.events() == l.count() })
	}
	if duplicates := o.reconcile(l, c); duplicates != 0 {
		t.Errorf("%d events came twice", duplicates)
	}
	relay.stop()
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

func TestWithoutTheTriggerTheScanFindsAllAndTells(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.exec("alter table " + o.events + " disable trigger events_notify")
	c := o.consume()
	relay := o.relay("--scan-interval=1s").ready()
	const scans = `outbox_wakeups_total{reason="scan"}`
	before := relay.metric(scans)
	o.eventually("the claims of the start are over", func() bool { return relay.metric(scans) >= before+2 })

	// An ORM sets available_at to its own "now", which is later than the start of the transaction. Such an event is not a scheduled one. This
	// one is also old enough to count as late.
	l := newLedger()
	rows, err := o.pool.Query(t.Context(), `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, created_at, available_at)
		values ('test', 'a', 'from an ORM', json_build_object('number', $1::int), now() - interval '60 s', now() - interval '59 s')
		returning id, (payload->>'number')::int, available_at`, l.reserve(1)[0])
	must(t, err)
	must(t, l.addRows(rows))
	o.reconcile(l, c)
	o.eventually("it counts as missed", func() bool { return relay.metric("outbox_missed_notifications_total") == 1 })
	if n := relay.metric(`outbox_events_claimed_total{reason="scan"}`); n != 1 {
		t.Errorf("the scan found %v events, want 1", n)
	}
	relay.says("the scan found events without a notification: run outbox-relay doctor to find the cause")
	o.hasProblem("no notification has reached relay")
	if problems := o.problems(); !strings.Contains(problems, "session_replication_role") {
		t.Errorf("the causes that doctor can't see are not listed:\n%s", problems)
	}
	for id := range l.committed {
		if _, said := o.run("show", id.String()); !strings.Contains(said, "no notification came") {
			t.Errorf("show does not name the cause:\n%s", said)
		}
	}

	o.commitOneByOne(l, 4, 20, 100*time.Millisecond)
	o.reconcile(l, c)
	relay.stop()
}

func TestWithoutNotificationsTheScanFindsAll(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	relay := o.relay("--wake=none", "--scan-interval=1s").ready()
	l := newLedger()
	o.commitOneByOne(l, 4, 20, 100*time.Millisecond)
	o.reconcile(l, c)
	if n := relay.metric("outbox_missed_notifications_total"); n != 0 {
		t.Errorf("%v notifications were missed, though none were asked for", n)
	}
	relay.stop()
}

// While the listener is away no notification arrives; the poll after each reconnect has to find what came in between. The next event is
// committed only when the last was consumed, so that none is found on behalf of another.
func TestEventsWaitNoLongerThanForTheListenersReconnect(t *testing.T) {
	t.Parallel()
	const terminations = 10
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
	relay.stop()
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
	t.Parallel()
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
	relay.stop()
}
