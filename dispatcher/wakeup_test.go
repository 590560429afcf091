package dispatcher

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/listener"
)

func TestEachEventRecordsWhyItWasFound(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	var traced atomic.Int64
	o.insertSilently(1, "start")
	r := o.start(func(s *settings) { s.Trace = func(event.Attempt) string { traced.Add(1); return "0123" } })
	for _, cause := range []func(){
		func() { o.insert(1, "notify") },
		func() { o.insert(1, "due", "available_at", "clock_timestamp() + interval '1 s'") },
		func() { o.insert(1, "bulk", "bulk", "true") },
		func() { o.insertSilently(1, "reconnect"); r.fake.setDown(false) },
		func() { r.fake.setDown(true); r.awaitIdle(t); o.insertSilently(1, "poll") },
	} {
		o.awaitFinished()
		r.awaitIdle(t)
		cause()
	}
	o.awaitFinished()
	r.stop()
	if n := o.count("wake = event_type"); n != 6 || traced.Load() != 6 || value(r.opts.Metrics.Published) != 6 || r.Report().Events != 6 {
		t.Errorf("of 6 events %d have the right reason, %d were traced, and %v counted", n, traced.Load(), value(r.opts.Metrics.Published))
	}
	if missed := value(r.opts.Metrics.MissedNotifications); missed > 0 {
		t.Errorf("%v missed notifications", missed)
	}
}

func TestScanAfterAChangeOfTheIntervalReportsMissedNotifications(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	var checks atomic.Int64
	r := o.start(func(s *settings) { s.CheckSetup = func() { checks.Add(1) } })
	r.awaitIdle(t)
	o.insertSilently(3, "silent")
	r.SetScanInterval(100 * time.Millisecond)
	o.await(3, "status = 'PUBLISHED' and wake = 'scan'")
	o.awaitLog("the scan found events without a notification")
	o.await(3, "(select report->>'notifications_are_missing' = 'true' from outbox.relays)")
	o.notify(func(l *fakeListener) { chans.Signal(l.notified) }) // so the report changes although no event is published
	o.await(3, "(select report->>'notifications_are_missing' = 'false' from outbox.relays)")
	r.stop()
	if missed := value(r.opts.Metrics.MissedNotifications); missed != 3 || checks.Load() != 2 {
		t.Errorf("%v missed notifications, and %d checks of the set-up; want 3 and 2", missed, checks.Load())
	}
}

func TestIdleRelayRunsOneStatementAScan(t *testing.T) {
	t.Parallel()
	for name, hasListener := range map[string]bool{"notify": true, "none": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			o.insert(1, "tomorrow", "available_at", "now() + interval '1 day'")
			o.insert(1, "dead", "status", "'DEAD'")
			r := o.start(func(s *settings) {
				if s.ScanInterval = time.Second; !hasListener {
					s.listener = nil
				}
			})
			stacktest.Eventually(t, "at most 4 statements in 3.5 scan intervals", func() bool {
				heartbeats := r.heartbeats.Load()
				return r.statements.Load() > 0 && r.statementsDuring(3500*time.Millisecond) <= 4 && r.heartbeats.Load() == heartbeats
			})
			o.insertSilently(1, "silent")
			o.await(1, "status = 'PUBLISHED' and wake = 'scan'")
		})
	}
}

func TestScanFindsChangesByHand(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.insert(10, "old")
	o.insert(1, "dead", "status", "'DEAD'", "ordering_key", "'a'")
	o.insert(1, "held", "ordering_key", "'a'")
	o.insert(1, "tomorrow", "available_at", "now() + interval '1 day'")
	o.start(func(s *settings) { s.ScanInterval = 100 * time.Millisecond })
	o.await(10, "status = 'PUBLISHED'")
	o.await(1, "waits_for = 'key'")
	o.exec(`delete from outbox.events where event_type = 'dead';
		update outbox.events set available_at = now() - interval '1 day' where event_type = 'tomorrow';
		update outbox.events set status = 'PENDING', published_at = null where sequence = 1;
		update outbox.events set status = 'PENDING', published_at = null, finished_at = null, waits_for = 'relay' where sequence = 2`)
	o.awaitFinished()
}

func TestRealListenerReportsWritersAndOperators(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	l := listener.New(listener.Options{
		Connect: func(ctx context.Context) (*pgx.Conn, error) { return pgx.Connect(ctx, o.url) },
		UseConn: func(ctx context.Context, use func(*pgx.Conn) error) error {
			return o.pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error { return use(conn.Conn()) })
		},
		Logger: slog.New(slog.DiscardHandler),
	})
	subscription := l.Subscribe("outbox")
	var listening sync.WaitGroup
	listening.Go(func() { l.Run(t.Context()) })
	t.Cleanup(listening.Wait)
	stacktest.Eventually(t, "the listener is connected", l.Connected)
	o.exec("select outbox.pause('paused', 'test')")
	o.insertSilently(2, "dead", "status", "'DEAD'", "ordering_key", "n")
	r := o.start(func(s *settings) { s.listener = subscription })
	for i, statement := range []string{
		"select outbox.enqueue('t', 1, type, '{}', ordering_key => key) from (values ('new', ''), ('paused', ''), ('held', '1')) e (type, key)",
		"select outbox.resume('paused', 'test')",
		"select outbox.discard(array[id], 'test') from outbox.events where sequence = 1",
		"select outbox.redeliver(array[id], 'test') from outbox.events where sequence = 2",
	} {
		r.awaitIdle(t)
		o.exec(statement)
		o.await(i+1, "status = 'PUBLISHED'")
	}
}
