package dispatch

import (
	"context"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// fakeListener takes the lock as soon as it is requested. Transactions with the id xid or a higher one notify the relay.
type fakeListener struct {
	noListener
	rests bool
	xid   uint64
	down  bool // whether the listener is down
}

func (b *fakeListener) RequestNotifications(asleep bool)   { b.rests = asleep }
func (b *fakeListener) WritersNotify() (uint64, bool)      { return b.xid, b.rests && !b.down }
func (b *fakeListener) NotifyOthers(context.Context) error { return nil }

func claimed(n int) scanner.Claim { return scanner.Claim{Events: make([]event.Event, n)} }

// pollSteadily polls every 10 ms for the given time, while n events a second arrive. It returns the time at the end.
func pollSteadily(s *schedule, now time.Time, n int, during time.Duration) time.Time {
	for end := now.Add(during); now.Before(end); {
		now = now.Add(10 * time.Millisecond)
		s.recordPoll(now, claimed(n/100), scanner.DatabaseState{})
	}
	return now
}

func TestPollsAtHighRatesAndSleepsAtLowRates(t *testing.T) {
	listener := &fakeListener{}
	s := &schedule{scanInterval: time.Hour, listener: listener}
	now := time.Now()
	s.recordFullScan(now, 0)
	s.recordPoll(now, claimed(0), scanner.DatabaseState{})
	for _, step := range []struct {
		rate int
		busy bool
	}{
		{100, false},
		{900, false}, // still below busyRate
		{1500, true},
		{800, true}, // still above quietRate
		{300, false},
		{800, false},
		{5000, true},
		{0, false},
	} {
		now = pollSteadily(s, now, step.rate, time.Second)
		if s.busy != step.busy || listener.rests == step.busy {
			t.Errorf("at %d events a second: busy %t, rests %t; want busy %t", step.rate, s.busy, listener.rests, step.busy)
		}
		if wait, sleep := s.nextWait(now, claimed(1), scanner.DatabaseState{}); step.busy && (wait != pollInterval || sleep) {
			t.Errorf("at %d events a second: waits %s, sleep %t", step.rate, wait, sleep)
		}
	}
}

func TestPollsAtALowRateOnlyForAWhileAfterCommitsHaveWaited(t *testing.T) {
	now := time.Now()
	s := &schedule{scanInterval: time.Hour, listener: &fakeListener{}, busyUntil: now.Add(stayBusyFor)}
	for i, step := range []struct {
		rate   int
		during time.Duration
		busy   bool
	}{{200, time.Second, true}, {0, 100 * time.Millisecond, true}, {0, 2 * time.Second, false}, {200, time.Second, true}, {200, stayBusyFor, false}} {
		if now = pollSteadily(s, now, step.rate, step.during); s.busy != step.busy {
			t.Errorf("after step %d busy is %t", i, s.busy)
		}
	}
}

func TestSleepsOnlyWhenNoOlderTransactionIsOpen(t *testing.T) {
	const interval = 5 * time.Second
	for _, test := range []struct {
		name     string
		listener fakeListener
		state    scanner.DatabaseState
		claim    scanner.Claim
		wait     time.Duration
		sleep    bool
	}{
		{"all older ones have ended", fakeListener{rests: true, xid: 7}, scanner.DatabaseState{Xmin: 7}, claimed(0), interval, true},
		{"one is open", fakeListener{rests: true, xid: 7}, scanner.DatabaseState{Xmin: 6}, claimed(0), pollInterval, false},
		{"the lock is not there yet", fakeListener{xid: 7}, scanner.DatabaseState{Xmin: 7}, claimed(0), pollInterval, false},
		{"the listener is away", fakeListener{rests: true, xid: 7, down: true}, scanner.DatabaseState{Xmin: 7}, claimed(0), pollInterval, false},
		{"there is more", fakeListener{rests: true, xid: 7}, scanner.DatabaseState{Xmin: 7}, scanner.Claim{More: true}, 0, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			now := time.Now()
			s := &schedule{scanInterval: interval, listener: &test.listener, nextFullScan: now.Add(interval)}
			if wait, sleep := s.nextWait(now, test.claim, test.state); wait != test.wait || sleep != test.sleep {
				t.Errorf("waits %s, sleep %t; want %s, %t", wait, sleep, test.wait, test.sleep)
			}
			s.nextFullScan = now.Add(100 * time.Microsecond)
			if wait, _ := s.nextWait(now, test.claim, test.state); wait > 100*time.Microsecond {
				t.Errorf("waits %s, beyond the next scan", wait)
			}
			s.nextFullScan, s.nextDue = now.Add(interval), now.Add(50*time.Microsecond)
			if wait, _ := s.nextWait(now, test.claim, test.state); wait > 50*time.Microsecond {
				t.Errorf("waits %s, beyond what is due", wait)
			}
			s.nextDue = now.Add(-time.Second)
			if wait, _ := s.nextWait(now, test.claim, test.state); wait != 0 {
				t.Errorf("waits %s, though something is due", wait)
			}
		})
	}
}

func TestPollsBackOff(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct {
		name     string
		listener fakeListener
		interval time.Duration
		waits    []time.Duration
		sleep    bool // whether a wait as long as the scan interval counts as a sleep
	}{
		{
			"an older transaction is open",
			fakeListener{rests: true, xid: 7},
			time.Minute,
			[]time.Duration{ms, 2 * ms, 4 * ms, 8 * ms, 16 * ms, 32 * ms, 64 * ms, 128 * ms, 256 * ms, 500 * ms, 500 * ms},
			false,
		},
		{"and scans are more frequent", fakeListener{rests: true, xid: 7}, 5 * ms, []time.Duration{ms, 2 * ms, 4 * ms, 5 * ms, 5 * ms}, false},
		{"the lock is never taken", fakeListener{}, 20 * ms, []time.Duration{ms, 2 * ms, 4 * ms, 8 * ms, 16 * ms, 20 * ms, 20 * ms}, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			now := time.Now()
			s := &schedule{scanInterval: test.interval, listener: &test.listener, nextFullScan: now.Add(time.Hour)}
			open := scanner.DatabaseState{Xmin: 6}
			for _, want := range test.waits {
				wait, sleep := s.nextWait(now, claimed(0), open)
				if wait != want || sleep != (test.sleep && want == test.interval) {
					t.Errorf("waits %s, sleep %t; want %s", wait, sleep, want)
				}
			}
			s.resetBackoff()
			if wait, _ := s.nextWait(now, claimed(0), open); wait != pollInterval {
				t.Errorf("waits %s after it was woken, want %s", wait, pollInterval)
			}
		})
	}
}

// Scans that start at the frontier still come at the scan interval.
func TestSlowFullScansAreRare(t *testing.T) {
	listener := &fakeListener{rests: true}
	s := &schedule{scanInterval: 5 * time.Second, listener: listener}
	now := time.Now()
	for took, want := range map[time.Duration]time.Duration{
		2 * time.Millisecond: 5 * time.Second, 700 * time.Millisecond: 140 * time.Second,
		time.Minute: maxFullScanInterval,
	} {
		s.recordFullScan(now, took)
		if s.fullScanDue(now.Add(want-1)) || !s.fullScanDue(now.Add(want)) {
			t.Errorf("a full scan that took %s is repeated after %s, want %s", took, s.nextFullScan.Sub(now), want)
		}
		if wait, sleep := s.nextWait(now, claimed(0), scanner.DatabaseState{}); wait != s.scanInterval || !sleep {
			t.Errorf("waits %s, sleep %t; want %s", wait, sleep, s.scanInterval)
		}
	}
}

// The rates are for one second.
func TestBusyDependsOnTheWholeOutbox(t *testing.T) {
	for _, test := range []struct {
		name                            string
		claimed, inserted, transactions int
		polls                           int // 0 if the relay sleeps
	}{
		{"the only relay", 1600, 1600, 3000, 1000},
		{"one of four relays", 400, 1600, 3000, 250},
		{"the others claim everything", 0, 1600, 3000, 200},
		{"a backfill", 100, 50_000, 400, 0},
		{"transactions on other tables", 100, 100, 50_000, 0},
		{"the sequence is set back", 100, -5000, 50_000, 0},
	} {
		listener, now := &fakeListener{}, time.Now()
		s := &schedule{scanInterval: time.Hour, listener: listener, nextFullScan: now.Add(time.Hour)}
		state := scanner.DatabaseState{LastSequence: 1e9, Xmax: 1e9}
		for range 100 {
			now = now.Add(10 * time.Millisecond)
			state.LastSequence += int64(test.inserted / 100)
			state.Xmax += uint64(test.transactions / 100)
			s.recordPoll(now, claimed(test.claimed/100), state)
		}
		wait, _ := s.nextWait(now, claimed(0), state)
		if polls := int(time.Second / wait); polls != test.polls || listener.rests != (test.polls == 0) {
			t.Errorf("%s: %d polls, want %d; writers notify: %t", test.name, polls, test.polls, listener.rests)
		}
	}
}

// On a loaded server, several relays would otherwise all poll without a pause.
func TestSkippedPollsCountAsLongAsARealOne(t *testing.T) {
	now := time.Now()
	s := &schedule{listener: &fakeListener{}, nextFullScan: now.Add(time.Hour), polledAt: now, busy: true, skippedPolls: 3}
	for took, want := range map[time.Duration]time.Duration{4 * time.Millisecond: 12 * time.Millisecond, time.Second: maxPollDelay} {
		if wait, _ := s.nextWait(now.Add(took), claimed(1), scanner.DatabaseState{}); wait != want+minPollPause {
			t.Errorf("waits %s after a poll of %s, want about %s", wait, took, want)
		}
	}
}
