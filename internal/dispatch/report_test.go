package dispatch

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestMissedNotificationsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		f := &fakes{ready: opened()}
		r := New(Options{
			ScanInterval: time.Second, Lease: time.Minute, Policy: Policy{ContinueAfterDead: true},
			Logger: slog.New(slog.NewTextHandler(&log, nil)), Metrics: newTestMetrics(),
		}, f.table(), f, &fakeListener{})
		r.table.SaveReport = func(context.Context, event.Report) error { return errors.New("no such table") }
		reportJob := r.reportJob()
		publish := func(reason Reason, n int) {
			r.stats.AddPublished(string(reason), reason == ReasonNotify, make([]time.Duration, n))
		}
		for range 60 { // an hour, minute by minute
			publish(ReasonNotify, 10)
			time.Sleep(time.Minute)
			reportJob.Run(t.Context())
		}
		d := newDispatcher(r)
		for range 600 { // ten minutes without the trigger
			publish(ReasonScan, 1)
			d.reportMissed(1)
			time.Sleep(time.Second)
		}
		reportJob.Run(t.Context())
		for message, times := range map[string]int{"events without a notification": 10, "report not saved": 1} {
			if n := strings.Count(log.String(), message); n != times {
				t.Errorf("%s: %d times, want %d, in\n%s", message, n, times, log.String())
			}
		}
		if report := r.Report(); report.MissedNotifications != 600 || !report.NotificationsFail || report.FoundByReason["scan"].Events != 600 || report.FoundByReason["notify"].Events != 600 {
			t.Errorf("%+v", report)
		}
		if h := r.Report().History; len(h) != 60 || h[0].Published != 10 || h[58].Published != 60 {
			t.Errorf("the last hour: %+v", h)
		}
		publish(ReasonNotify, 1) // the trigger works again
		if report := r.Report(); report.MissedNotifications != 600 || report.NotificationsFail || report.AfterDead != "continue" {
			t.Errorf("after a notification has come: %+v", report)
		}
	})
}

// The listener works, goes down and comes back. While it is down the relay polls once a second, or at the scan interval if that is shorter.
func TestPollsMoreOftenWhileTheListenerIsDown(t *testing.T) {
	for _, c := range []struct {
		interval    time.Duration
		least, most int // number of polls in ten minutes
		lines       int
	}{
		{time.Minute, 590, 620, 1},
		{100 * time.Millisecond, 5900, 6100, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var log bytes.Buffer
			listener := &switchListener{changed: make(chan struct{}, 1)}
			listener.hears.Store(true)
			f := &fakes{ready: opened(), verdict: event.Acked}
			r := New(Options{
				ScanInterval: c.interval, BatchSize: 10, Lease: time.Minute, Grace: time.Second, Policy: policy, MaxInFlight: 40, MaxInFlightBytes: 1,
				Logger: slog.New(slog.NewTextHandler(&log, nil)), Metrics: newTestMetrics(),
			}, f.table(), f, listener)
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan int, 1)
			go func() { ended <- r.Run(ctx) }()
			polls := func(during time.Duration) (n int) {
				f.locked(func() { n = -f.claims })
				time.Sleep(during)
				f.locked(func() { n += f.claims })
				return n
			}
			polls(time.Hour)
			listener.turn(false)
			if n := polls(10 * time.Minute); n < c.least || n > c.most {
				t.Errorf("%s: %d polls in ten minutes, want %d to %d", c.interval, n, c.least, c.most)
			}
			listener.turn(true)
			polls(time.Minute)
			if n, want := polls(10*time.Minute), int(10*time.Minute/c.interval); n < want-2 || n > want+2 {
				t.Errorf("%s: %d polls after it was back, want %d", c.interval, n, want)
			}
			cancel()
			<-ended
			for _, message := range []string{"polling more often while the listener is down", "the listener works again"} {
				if n := strings.Count(log.String(), message); n != c.lines {
					t.Errorf("%s: %q %d times, want %d", c.interval, message, n, c.lines)
				}
			}
		})
	}
}

// switchListener is a listener that can be switched off and on.
type switchListener struct {
	noListener
	changed chan struct{}
	hears   atomic.Bool
}

func (d *switchListener) ConnectionChanged() <-chan struct{} { return d.changed }
func (d *switchListener) RoundTrip() (time.Duration, bool)   { return time.Millisecond, d.hears.Load() }

func (d *switchListener) turn(on bool) { d.hears.Store(on); d.changed <- struct{}{} }

func TestScanIntervalChangesWhileTheRelaySleeps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: opened()}
		r := New(Options{
			ScanInterval: 24 * time.Hour, BatchSize: 10, Lease: time.Minute, Policy: policy, MaxInFlight: 40, MaxInFlightBytes: 1,
			Logger: slog.New(slog.DiscardHandler), Metrics: newTestMetrics(),
		}, f.table(), f, nil)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan int, 1)
		go func() { ended <- r.Run(ctx) }()
		for _, interval := range []time.Duration{time.Second, time.Hour, 100 * time.Millisecond} {
			time.Sleep(3 * time.Hour)
			r.SetScanInterval(interval)
			time.Sleep(2 * interval)
			f.locked(func() { f.claims = 0 })
			time.Sleep(100 * interval)
			f.locked(func() {
				if f.claims < 95 || f.claims > 125 {
					t.Errorf("%s: %d polls in a hundred intervals", interval, f.claims)
				}
			})
		}
		cancel()
		<-ended
	})
}

// The reason of an event must be that of the poll that found it, not that of an earlier wake-up.
func TestReasonIsThatOfTheLatestPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: opened(), pending: make([]event.Event, 25), verdict: event.Acked}
		r := New(Options{
			ScanInterval: time.Second, BatchSize: 10, Lease: time.Minute, Policy: policy, MaxInFlight: 40, MaxInFlightBytes: 1,
			Logger: slog.New(slog.DiscardHandler), Metrics: newTestMetrics(),
		}, f.table(), f, nil) // --wake=none
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan int, 1)
		go func() { ended <- r.Run(ctx) }()
		for range 3600 {
			time.Sleep(time.Second)
			f.locked(func() { f.pending = append(f.pending, event.Event{}) })
		}
		time.Sleep(time.Minute)
		found := r.Report().FoundByReason
		if found["start"].Events != 10 || found["backlog"].Events != 15 || found["scan"].Events != 3600 {
			t.Errorf("%+v; want 10 by start, 15 by backlog, 3600 by scan", found)
		}
		cancel()
		<-ended
	})
}
