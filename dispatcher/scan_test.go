package dispatcher

import (
	"fmt"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/scanner"
)

func TestIdleRelayRunsAScanAndAHeartbeatInEachInterval(t *testing.T) {
	for name, wake := range map[string]func(*settings){"notify": func(*settings) {}, "none": withoutListener} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(s *simulation) {
				s.insertWaiting(1, "tomorrow", scanner.ForSchedule, 24*time.Hour)
				r := s.start("relay", scanEvery(5*time.Second), wake)
				time.Sleep(time.Minute)
				got := r.statementsDuring(func() { time.Sleep(time.Minute) })
				if want := "map[heartbeat:12 scan:12]"; fmt.Sprint(got) != want {
					t.Errorf("the relay has run %v in a minute, want %s", got, want)
				}
			})
		})
	}
}

func TestOneSlowScanDoesNotDelayTheNext(t *testing.T) {
	simulate(t, func(s *simulation) {
		r := s.start("relay", scanEvery(2*time.Second))
		r.setFault(frozenUntil(time.Now().Add(4 * time.Second)))
		time.Sleep(4 * time.Second)
		if scans := r.statementsDuring(func() { time.Sleep(20 * time.Second) })["scan"]; scans != 10 {
			t.Errorf("%d scans in ten intervals", scans)
		}
	})
}

func TestSlowScansAreRareButLostNotificationsWaitOneInterval(t *testing.T) {
	for took, want := range map[time.Duration]int{400 * time.Millisecond: 14, 20 * time.Second: 1} {
		simulate(t, func(s *simulation) {
			const interval = 2 * time.Second
			r := s.start("relay", scanEvery(interval))
			r.setFault(slow(took, "scan"))
			time.Sleep(time.Minute)
			scans := r.statementsDuring(func() {
				for range 200 {
					s.insertSilently(1, "test")
					s.wantPublishedAfter(interval + 900*time.Millisecond)
				}
			})["scan"]
			if scans < want || scans > want+1 {
				t.Errorf("%d scans of %s in ten minutes, want about %d", scans, took, want)
			}
		})
	}
}

func TestScanWaitsWhileManyKeysAreToBeSearched(t *testing.T) {
	term := New(Options{}, nil, nil, nil).newTerm(1, ReasonStart)
	for page := 0; term.scanParts() != nil; page++ {
		if page > maxKeysToSearch {
			t.Fatalf("the loop takes more than %d keys", page)
		}
		_ = term.handleScanPart(scanPart{cause: scanner.ForKey, groups: []scanner.Parked{{Name: fmt.Sprint(page), Sequence: 1}}})
	}
	term.keys.search(1)
	if term.scanParts() == nil {
		t.Error("the scan can't go on after a search")
	}
}

// After a start or a takeover the terms of many outboxes begin together. Their regular statements must not.
func TestRegularStatementsFollowTheStartOfTheInterval(t *testing.T) {
	simulate(t, func(s *simulation) {
		intervalStart := time.Now().Add(20 * time.Second)
		staggered := func(s *settings) { s.ScanInterval, s.IntervalStart = time.Minute, intervalStart }
		owner, standby := s.start("owner", staggered), s.start("standby", staggered)
		time.Sleep(time.Until(intervalStart) + time.Minute - time.Second)
		var ofStandby map[string]int
		ofOwner := owner.statementsDuring(func() {
			ofStandby = standby.statementsDuring(func() { time.Sleep(2 * time.Second) })
		})
		if ofOwner["scan"] != 1 || ofOwner["heartbeat"] != 1 || ofStandby["read owner"] == 0 {
			t.Errorf("the owner has run %v, and the standby %v", ofOwner, ofStandby)
		}
	})
}
