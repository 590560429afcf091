package dispatcher

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/listener"
	"github.com/outbox-relay/outbox-relay/scanner"
)

func TestEachEventIsFoundInTimeAndRecordsWhy(t *testing.T) {
	simulate(t, func(s *simulation) {
		const soon = markDelay + 10*time.Millisecond
		traced := 0
		s.insertSilently(1, "start")
		r := s.start("relay", func(s *settings) {
			s.Trace = func(event.Attempt) string {
				traced++
				return "0123"
			}
		})
		for _, step := range []struct {
			cause  func()
			within time.Duration
		}{
			{func() { s.insert(1, "notify") }, soon},
			{func() { s.insertWaiting(1, "due", scanner.ForSchedule, time.Minute); s.notifyAsWriter() }, time.Minute + soon},
			{func() { s.insertWaiting(1, "bulk", scanner.ForCapacity, 0); s.notifyAsWriter() }, soon},
			{func() { s.insertSilently(1, "reconnect"); r.listener.setDown(false) }, soon},
			{func() { r.listener.setDown(true); time.Sleep(time.Minute); s.insert(1, "poll") }, maxPollInterval + soon},
		} {
			step.cause()
			s.wantPublishedAfter(step.within)
			time.Sleep(3 * time.Second)
		}
		r.stop()
		n := s.count(func(row *fakeRow) bool { return row.wake == row.Type })
		if n != 6 || traced != 6 || value(r.opts.Metrics.Published) != 6 || r.Report().Events != 6 {
			t.Errorf("of 6 events %d have the right reason, %d were traced, and %v counted", n, traced, value(r.opts.Metrics.Published))
		}
		if missed := value(r.opts.Metrics.MissedNotifications); missed > 0 {
			t.Errorf("%v missed notifications", missed)
		}
	})
}

func TestShortClaimIsTriedOnlyIfItIsLikelyToDo(t *testing.T) {
	simulate(t, func(s *simulation) {
		r := s.start("relay")
		tries := func() int64 {
			s.trickle("test", 100*time.Millisecond, time.Second)
			return r.session.shortTries.Swap(0)
		}
		s.insertWaiting(1, "later", scanner.ForSchedule, time.Hour)
		s.notifyAsWriter()
		time.Sleep(time.Second)
		r.session.shortTries.Store(0)
		if n := tries(); n != 10 {
			t.Errorf("%d tries for 10 events", n)
		}
		for i := range 20 {
			s.insertWaiting(1, "soon", scanner.ForSchedule, time.Duration(i+1)*100*time.Millisecond)
		}
		if n := tries(); n != 1 {
			t.Errorf("%d tries while scheduled events are due soon, want only the one that finds them", n)
		}
	})
}

func TestLostNotificationCostsAtMostAScanInterval(t *testing.T) {
	for name, wake := range map[string]func(*settings){"notify": func(*settings) {}, "none": withoutListener} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(s *simulation) {
				const interval = 3 * time.Second
				s.start("relay", scanEvery(interval), wake)
				for _, pause := range moments() {
					s.insertSilently(1, "test")
					s.wantPublishedAfter(interval + markDelay + 10*time.Millisecond)
					time.Sleep(pause)
				}
			})
		})
	}
}

func TestNotificationIsMissedOnlyIfItDoesNotCome(t *testing.T) {
	for delay, want := range map[time.Duration]float64{notificationGrace - 100*time.Millisecond: 0, notificationGrace + 200*time.Millisecond: 3} {
		simulate(t, func(s *simulation) {
			r := s.start("relay", scanEvery(100*time.Millisecond))
			s.insertSilently(3, "test")
			time.Sleep(delay)
			s.notifyAsWriter()
			s.trickle("test", 30*time.Millisecond, 10*time.Second)
			if missed := value(r.opts.Metrics.MissedNotifications); missed != want {
				t.Errorf("a notification that is %s late: %v are missed, want %v", delay, missed, want)
			}
		})
	}
}

func TestScanAfterAChangeOfTheIntervalReportsMissedNotifications(t *testing.T) {
	simulate(t, func(s *simulation) {
		checks := 0
		r := s.start("relay", func(s *settings) { s.CheckSetup = func() { checks++ } })
		s.insertSilently(3, "silent")
		r.SetScanInterval(time.Minute)
		s.wantPublishedAfter(100 * time.Millisecond)
		time.Sleep(notificationGrace)
		if !strings.Contains(s.log.String(), "the scan found events without a notification") || !r.savedReport().NotificationsFail {
			t.Errorf("the missed notifications are not reported: %+v", r.savedReport())
		}
		s.notifyAsWriter() // so the report changes although no event is published
		time.Sleep(100 * time.Millisecond)
		if r.savedReport().NotificationsFail {
			t.Error("the report still says that notifications fail")
		}
		r.stop()
		if missed := value(r.opts.Metrics.MissedNotifications); missed != 3 || checks != 2 {
			t.Errorf("%v missed notifications, and %d checks of the set-up; want 3 and 2", missed, checks)
		}
	})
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
	useConn := func(ctx context.Context, use func(*pgx.Conn) error) error {
		return o.pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error { return use(conn.Conn()) })
	}
	l := listener.New(listener.Options{
		Connect: func(ctx context.Context) (*pgx.Conn, error) { return pgx.Connect(ctx, o.url) },
		UseConn: useConn, UseOutboxConn: useConn,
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

func TestSlowClaimDoesNotMakeANotificationCountAsMissed(t *testing.T) {
	simulate(t, func(s *simulation) {
		r := s.start("relay")
		s.trickle("test", busyTime/2, busyTime/2) // so one more claim follows, without a notification
		r.setFault(slow(3*time.Second, "claim"))
		time.Sleep(3 * time.Second)
		s.insertSilently(1, "test")
		r.setFault(nil)
		s.wantPublishedAfter(notificationGrace / 2)
		s.notifyAsWriter()
		time.Sleep(time.Minute)
		if n := value(r.opts.Metrics.MissedNotifications); n > 0 {
			t.Errorf("%v notifications count as missed", n)
		}
	})
}
