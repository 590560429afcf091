package dispatch

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// A sleep ends with a notification or with a scan. Events that the scan finds are missed notifications, unless a notification comes soon
// after.
func TestHowASleepEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listener := &fakeListener{notified: make(chan struct{}, 1)}
		f := &fakes{ready: opened(), verdict: event.Acked}
		metrics := newTestMetrics()
		r := New(Options{
			ScanInterval: time.Minute, BatchSize: 10, Lease: time.Minute, Policy: policy, MaxInFlight: 40, MaxInFlightBytes: 1 << 20,
			Logger: slog.New(slog.DiscardHandler), Metrics: metrics,
		}, f.table(), f, listener)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan int, 1)
		go func() { ended <- r.Run(ctx) }()
		insert := func(n int) {
			time.Sleep(10 * time.Second) // the relay sleeps
			f.locked(func() { f.pending = make([]event.Event, n) })
		}
		awaitPublished := func(n int) {
			for f.count(event.Published) < n {
				time.Sleep(100 * time.Millisecond)
			}
		}

		insert(1)
		listener.notified <- struct{}{}
		synctest.Wait()
		if n := f.count(event.Published); n != 1 {
			t.Errorf("after a notification: %d PUBLISHED, want 1", n)
		}
		var polls int
		f.locked(func() { polls = f.claims })
		time.Sleep(shortLookAhead)
		synctest.Wait()
		if f.claims != polls+1 {
			t.Errorf("%d polls have followed the claim after a notification, want 1", f.claims-polls)
		}
		insert(3) // without a notification
		awaitPublished(4)
		time.Sleep(2 * notificationGrace)
		insert(5)
		awaitPublished(9)
		listener.notified <- struct{}{} // the notification comes after the scan
		time.Sleep(2 * notificationGrace)
		if missed := value(t, metrics.MissedNotifications); missed != 3 {
			t.Errorf("%v missed notifications, want 3", missed)
		}
		if found := r.Report().FoundByReason; found["notify"].Events != 1 || found["scan"].Events != 8 {
			t.Errorf("%+v; want 1 by notify, 8 by scan", found)
		}
		cancel()
		<-ended
	})
}

func TestSlowScanDelaysNoEventsThatFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: opened(), verdict: event.Acked, slow: 3 * time.Second}
		stop := run(t, f)
		defer stop()
		time.Sleep(f.slow) // the first scan
		for range 6 * time.Minute / (100 * time.Millisecond) {
			f.locked(func() {
				if f.pending = append(f.pending, event.Event{}); len(f.pending) > 5 {
					t.Fatalf("%d events wait", len(f.pending))
				}
			})
			time.Sleep(100 * time.Millisecond)
		}
		f.locked(func() {
			if f.scanned != 2 {
				t.Errorf("%d full scans, want one at the start and one after five minutes", f.scanned)
			}
		})
	})
}

// The last event comes just before a full scan, so the scan runs beside the dispatcher, which then sleeps.
func TestPollFollowsAScanBesideTheDispatcher(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listener := &fakeListener{notified: make(chan struct{}, 1)}
		f := &fakes{ready: opened(), verdict: event.Acked, slow: time.Second}
		r := New(Options{
			ScanInterval: time.Hour, BatchSize: 10, Lease: time.Minute, Policy: policy, MaxInFlight: 40, MaxInFlightBytes: 1 << 20,
			Logger: slog.New(slog.DiscardHandler), Metrics: newTestMetrics(),
		}, f.table(), f, listener)
		go r.Run(t.Context()) // synctest waits for it
		time.Sleep(time.Hour - time.Second/2)
		f.locked(func() { f.pending = make([]event.Event, 1) })
		listener.notified <- struct{}{}
		time.Sleep(time.Second)
		f.locked(func() { f.pending = make([]event.Event, 2) }) // as if the scan had found them
		time.Sleep(time.Second)
		if n := f.count(event.Published); n != 3 {
			t.Errorf("%d PUBLISHED, want 3", n)
		}
	})
}
