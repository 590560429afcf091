package dispatch

import (
	"time"

	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	// busyRate is the number of events a second above which the relay polls all the time, instead of sleeping until writers notify it. With
	// so many events, the notifications would slow the writers down. Events that other relays claim count, too, because all writers have to
	// notify as long as any relay sleeps.
	busyRate = 1000
	// quietRate is the rate below which a busy relay sleeps again. It is lower than busyRate, so that the relay does not switch back and
	// forth.
	quietRate = 500
	// minRateInterval is the minimum time over which the number of events a second is measured.
	minRateInterval = 50 * time.Millisecond
	// pollInterval is the time from the start of one poll to the start of the next while the relay is busy. It is also the first and
	// shortest wait of the back-off.
	pollInterval = time.Millisecond
	// A busy relay that gets only a part of the events polls less often, so that several relays together poll about as often as one.
	// After each poll it pauses for up to maxSkippedPolls times the poll's duration, but at most for maxPollDelay.
	maxSkippedPolls = 4
	maxPollDelay    = 20 * time.Millisecond
	// A relay that polls often searches only shortLookAhead ahead for due events. Otherwise each poll would read all index entries of a
	// crowd that an open transaction has scheduled.
	shortLookAhead = 200 * time.Millisecond
	// minPollPause is the minimum time from the end of one poll to the start of the next while the relay is busy.
	minPollPause = pollInterval / 4
	// Transactions that began before the relay fell asleep may insert events without notifying it. While such a transaction is open, the relay
	// waits at most maxWaitWithOpenTransaction between two polls.
	maxWaitWithOpenTransaction = 500 * time.Millisecond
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

// schedule decides how long the dispatcher waits between two polls. A busy relay polls every millisecond, and writers do not notify it. A
// relay with few events sleeps until a writer notifies it or the scan interval is over. While writers may still insert events without a
// notification, the relay polls with back-off instead. A full scan is a poll that searches from the lowest sequence number; other polls
// continue where the last one ended.
type schedule struct {
	scanInterval time.Duration
	listener     Listener
	listenerDown bool // whether the connection that receives notifications is lost

	polledAt     time.Time     // when the last poll started
	followUpAt   time.Time     // when a poll has to follow, because the last claims have not searched everything; otherwise zero
	nextFullScan time.Time     // when the next full scan is due
	nextDue      time.Time     // when the next event of any lane is due; zero if there is none
	backoff      time.Duration // the most recent wait, which doubles while polls find nothing; 0 after events were found

	busy           bool                  // whether the relay polls all the time, because there are many events
	busyUntil      time.Time             // until this time the relay keeps polling at rates down to minPollingRate (commits.go)
	averageRate    float64               // events a second, averaged over about a second
	events         int                   // number of events found since the rate was last measured
	rateMeasuredAt time.Time             // when the rate was last measured
	measuredState  scanner.DatabaseState // the result of the poll at that time
	skippedPolls   float64               // number of polls to leave out after each one, because this relay gets few events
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
func (s *schedule) recordShortcut(at time.Time, events int) {
	s.events += events
	s.followUpBy(at.Add(shortLookAhead))
	if float64(s.events) > busyRate*minRateInterval.Seconds() { // a poll decides whether the relay is busy
		s.followUpBy(s.rateMeasuredAt.Add(minRateInterval))
	}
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
	s.events += len(claim.Events)
	if len(claim.Events) > 0 {
		s.resetBackoff() // more events may come soon, perhaps without a notification
	}
	elapsed := startedAt.Sub(s.rateMeasuredAt)
	switch {
	case claim.More:
		s.setBusy(true)
		s.skippedPolls = 0
	case elapsed < minRateInterval:
		return
	default:
		events := max(s.events, estimateCommits(s.measuredState, state))
		s.skippedPolls = min(float64(events-s.events)/float64(max(s.events, 1)), maxSkippedPolls)
		rate := float64(events) / elapsed.Seconds()
		s.averageRate += (rate - s.averageRate) * min(elapsed.Seconds(), 1)
		hasHighRate := rate > busyRate || s.busy && rate > quietRate
		mustPoll := startedAt.Before(s.busyUntil) && s.averageRate >= minPollingRate
		if mustPoll && !hasHighRate {
			s.skippedPolls = maxSkippedPolls
		}
		s.setBusy(hasHighRate || mustPoll)
	}
	s.events, s.rateMeasuredAt, s.measuredState = 0, startedAt, state
}

// estimateCommits returns an upper bound for the number of transactions that have inserted events between two polls. The sequence alone
// would not do, because a backfill takes many numbers, but notifies only once.
func estimateCommits(before, after scanner.DatabaseState) int {
	if before.Xmax == 0 || after.Xmax < before.Xmax || after.LastSequence < before.LastSequence { // unknown, or another server
		return 0
	}
	return int(min(after.Xmax-before.Xmax, uint64(after.LastSequence-before.LastSequence)))
}

// setBusy sets whether the relay polls all the time. If not, it depends on notifications, so setBusy requests them from the writers.
func (s *schedule) setBusy(busy bool) {
	s.busy = busy
	s.listener.RequestNotifications(!busy)
}

// nextWait returns how long to wait until the next poll. sleep reports whether the relay sleeps meanwhile, because writers notify it of
// every new event. If they can't, for example because the listener is down, the longest wait of the back-off counts as sleep.
func (s *schedule) nextWait(now time.Time, claim scanner.Claim, state scanner.DatabaseState) (wait time.Duration, sleep bool) {
	firstNotifyingXID, writersNotify := s.listener.WritersNotify()
	switch {
	case claim.More: // more events are waiting
		return 0, false
	case s.busy:
		took := now.Sub(s.polledAt)
		delay := time.Duration(s.skippedPolls * float64(max(took, pollInterval)))
		wait = max(pollInterval-took, minPollPause) + min(delay, maxPollDelay)
	case writersNotify && state.Xmin >= firstNotifyingXID: // all transactions that are open will notify the relay of their events
		wait, sleep = s.scanInterval, true
		s.resetBackoff()
	case writersNotify:
		wait = s.nextBackoff(min(s.scanInterval, maxWaitWithOpenTransaction))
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
