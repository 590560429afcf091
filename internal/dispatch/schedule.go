package dispatch

import (
	"time"

	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	// pollInterval is the time from the start of one poll to the start of the next while news keeps coming, so that a claim takes several
	// events. It is also the first and shortest wait of the back-off.
	pollInterval = time.Millisecond
	// A relay that polls often searches only shortLookAhead ahead for due events. Otherwise each poll would read all index entries of a
	// crowd that an open transaction has scheduled.
	shortLookAhead = 200 * time.Millisecond
	// While the listener is down, no notifications arrive, so the relay waits at most maxWaitWithoutListener between two polls, or the scan
	// interval if that is shorter. The time between full scans does not change.
	maxWaitWithoutListener = time.Second
	// The time between two full scans is at least fullScanIntervalFactor times the duration of the first. So full scans take at most half a
	// percent of the time. They become slow if a transaction is open for a long time, because then vacuum can't remove the index entries of
	// published events.
	fullScanIntervalFactor = 200
	// maxFullScanInterval is the longest time between two full scans, however slow they are, unless the scan interval is longer.
	maxFullScanInterval = 5 * time.Minute
)

// schedule decides how long the dispatcher waits between two polls. The relay sleeps until the listener wakes it or the scan interval is
// over. Without a connected listener it polls with back-off instead. A full scan is a poll that searches from the lowest sequence number;
// other polls continue where the last one ended.
type schedule struct {
	scanInterval time.Duration
	listener     Listener
	listenerDown bool // whether the connection that receives notifications is lost

	polledAt     time.Time     // when the last poll or its shortcut started
	followUpAt   time.Time     // when a poll has to follow, because the last claims have not searched everything; otherwise zero
	nextFullScan time.Time     // when the next full scan is due
	nextDue      time.Time     // when the next event of any lane is due; zero if there is none
	backoff      time.Duration // the most recent wait, which doubles while polls find nothing; 0 after events were found
}

// fullScanDue reports whether the next poll has to be a full scan.
func (s *schedule) fullScanDue(now time.Time) bool { return !now.Before(s.nextFullScan) }

// recordFullScan schedules the next full scan after one that has succeeded or failed. It is a whole number of scan intervals later, so
// that it needs no additional poll.
func (s *schedule) recordFullScan(startedAt time.Time, duration time.Duration) {
	s.nextFullScan = startedAt.Add(max(s.scanInterval, min(fullScanIntervalFactor*duration, maxFullScanInterval).Truncate(s.scanInterval)))
}

// hasDueEvents reports whether an event of any lane is due.
func (s *schedule) hasDueEvents(now time.Time) bool {
	return !s.nextDue.IsZero() && !now.Before(s.nextDue)
}

// pollWithin lets the next poll begin after at most this time, because events may be due then.
func (s *schedule) pollWithin(wait time.Duration) {
	if at := time.Now().Add(wait); s.nextDue.IsZero() || at.Before(s.nextDue) {
		s.nextDue = at
	}
}

// recordShortcut records that events were claimed without a poll. The same notification may have announced other work, so a poll follows.
func (s *schedule) recordShortcut(at time.Time) {
	s.polledAt = at
	s.followUpBy(at.Add(shortLookAhead))
}

// followUpBy lets the next poll begin at this time at the latest.
func (s *schedule) followUpBy(at time.Time) {
	if s.followUpAt.IsZero() || at.Before(s.followUpAt) {
		s.followUpAt = at
	}
}

// recordPoll updates the schedule after a poll. claim and state are the results of this poll.
func (s *schedule) recordPoll(startedAt time.Time, claim scanner.Claim, state scanner.DatabaseState) {
	s.polledAt, s.followUpAt = startedAt, time.Time{}
	s.nextDue = time.Time{}
	if state.NextDue != nil {
		s.nextDue = startedAt.Add(*state.NextDue)
	}
	if len(claim.Events) > 0 {
		s.resetBackoff() // more events may come soon
	}
}

// nextWait returns how long to wait until the next poll. sleep reports whether the relay sleeps meanwhile, because the listener wakes it for
// every new event. Without a connected listener, the longest wait of the back-off counts as sleep.
func (s *schedule) nextWait(now time.Time, claim scanner.Claim) (wait time.Duration, sleep bool) {
	switch _, listens := s.listener.RoundTrip(); {
	case claim.More: // more events are waiting
		return 0, false
	case listens:
		wait, sleep = s.scanInterval, true
	default:
		maxWait := s.scanInterval
		if s.listenerDown {
			maxWait = s.waitWithoutListener()
		}
		wait = s.nextBackoff(maxWait)
		if _, pollsOnly := s.listener.(noListener); pollsOnly && 2*wait > idleAfter { // the earlier waits add up to this one
			wait = maxWait
		}
		sleep = wait == maxWait
	}
	wait = min(wait, s.nextFullScan.Sub(now))
	if !s.nextDue.IsZero() {
		wait = min(wait, s.nextDue.Sub(now))
	}
	if !s.followUpAt.IsZero() {
		wait = min(wait, s.followUpAt.Sub(now))
	}
	return max(wait, 0), sleep
}

// waitWithoutListener returns the longest wait between two polls while the listener is down.
func (s *schedule) waitWithoutListener() time.Duration {
	return min(s.scanInterval, maxWaitWithoutListener)
}

// setScanInterval changes the scan interval. If the new one is shorter, the next full scan comes earlier.
func (s *schedule) setScanInterval(interval time.Duration, now time.Time) {
	s.scanInterval = interval
	if soon := now.Add(interval); soon.Before(s.nextFullScan) {
		s.nextFullScan = soon
	}
	s.resetBackoff()
}

// nextBackoff returns the next wait of the back-off. It is twice as long as the last, but at least pollInterval and at most maxWait.
func (s *schedule) nextBackoff(maxWait time.Duration) time.Duration {
	s.backoff = min(max(2*s.backoff, pollInterval), maxWait)
	return s.backoff
}

func (s *schedule) resetBackoff() { s.backoff = 0 }
