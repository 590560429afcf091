package dispatch

import (
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/scanner"
)

// fakeListener is connected, unless down is set.
type fakeListener struct {
	noListener
	notified chan struct{}
	down     bool
}

func (l *fakeListener) Notified() <-chan struct{}        { return l.notified }
func (l *fakeListener) RoundTrip() (time.Duration, bool) { return time.Millisecond, !l.down }

func TestSleepsOnlyWithAListener(t *testing.T) {
	const interval = 5 * time.Second
	for _, test := range []struct {
		name     string
		listener fakeListener
		claim    scanner.Claim
		wait     time.Duration
		sleep    bool
	}{
		{"the listener is connected", fakeListener{}, scanner.Claim{}, interval, true},
		{"the listener is away", fakeListener{down: true}, scanner.Claim{}, pollInterval, false},
		{"there is more", fakeListener{}, scanner.Claim{More: true}, 0, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			now := time.Now()
			s := &schedule{scanInterval: interval, listener: &test.listener, nextFullScan: now.Add(interval)}
			if wait, sleep := s.nextWait(now, test.claim); wait != test.wait || sleep != test.sleep {
				t.Errorf("waits %s, sleep %t; want %s, %t", wait, sleep, test.wait, test.sleep)
			}
			s.nextFullScan = now.Add(100 * time.Microsecond)
			if wait, _ := s.nextWait(now, test.claim); wait > 100*time.Microsecond {
				t.Errorf("waits %s, beyond the next scan", wait)
			}
			s.nextFullScan, s.nextDue = now.Add(interval), now.Add(50*time.Microsecond)
			if wait, _ := s.nextWait(now, test.claim); wait > 50*time.Microsecond {
				t.Errorf("waits %s, beyond what is due", wait)
			}
			s.nextDue = now.Add(-time.Second)
			if wait, _ := s.nextWait(now, test.claim); wait != 0 {
				t.Errorf("waits %s, though something is due", wait)
			}
		})
	}
}

func TestPollsBackOffWithoutAListener(t *testing.T) {
	const ms = time.Millisecond
	now := time.Now()
	s := &schedule{scanInterval: 20 * ms, listener: &fakeListener{down: true}, nextFullScan: now.Add(time.Hour)}
	for _, want := range []time.Duration{ms, 2 * ms, 4 * ms, 8 * ms, 16 * ms, 20 * ms, 20 * ms} {
		if wait, sleep := s.nextWait(now, scanner.Claim{}); wait != want || sleep != (want == s.scanInterval) {
			t.Errorf("waits %s, sleep %t; want %s", wait, sleep, want)
		}
	}
	s.resetBackoff()
	if wait, _ := s.nextWait(now, scanner.Claim{}); wait != pollInterval {
		t.Errorf("waits %s after it was woken, want %s", wait, pollInterval)
	}
}

// Scans that start at the frontier still come at the scan interval.
func TestSlowFullScansAreRare(t *testing.T) {
	listener := &fakeListener{}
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
		if wait, sleep := s.nextWait(now, scanner.Claim{}); wait != s.scanInterval || !sleep {
			t.Errorf("waits %s, sleep %t; want %s", wait, sleep, s.scanInterval)
		}
	}
}
