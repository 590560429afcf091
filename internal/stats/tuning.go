package stats

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

const (
	// An idle relay writes a heartbeat for each scan, but at most maxHeartbeatsPerMinute.
	maxHeartbeatsPerMinute = 120
	// Whatever the interval, the relay checks the schema's version six times a minute.
	checksPerMinute = 6
	// An idle listener checks its connection with pings.
	pingsPerMinute = 4

	// Tune advises shortInterval if events have to wait for the scan, and otherwise at least defaultInterval. An interval above longInterval
	// saves almost no statements.
	shortInterval   = time.Second
	defaultInterval = 5 * time.Second
	longInterval    = 30 * time.Second
	// minInterval is the lowest value of --scan-interval.
	minInterval = 10 * time.Millisecond
)

// Tuning helps people to choose --scan-interval.
type Tuning struct {
	Intervals []Interval `json:"intervals"` // a shorter one, unless there is none; the present one; and a longer one
	Events    int64      `json:"events"`    // number of events that were published in the last day, by any relay
	Waited    int64      `json:"waited"`    // how many of them had to wait for the scan
	Advice    string     `json:"advice"`    // a line that says which interval to choose, and why

	present time.Duration
	listens bool // false if the owner has --wake=none
}

// Interval is a value of --scan-interval, with its cost.
type Interval struct {
	Seconds        float64 `json:"seconds"` // also the worst delay after a lost notification
	IsPresent      bool    `json:"is_present"`
	IdleStatements int64   `json:"idle_statements_per_minute"`
}

// SavedReport is the last report of a relay, which may have ended since.
type SavedReport struct {
	IsOwner    bool
	AgeSeconds float64 // time since it was saved
	Report     event.Report
}

// lastDay returns the hours of the report that are in the last day.
func (s *SavedReport) lastDay() []event.HourStats {
	r := &s.Report
	if r.Hours == nil { // an older relay reports only sums, so they count for as long as its report does
		return []event.HourStats{{Published: r.Events, FoundByScan: r.FoundByReason["scan"], MissedNotifications: r.MissedNotifications}}
	}
	return slices.DeleteFunc(slices.Clone(r.Hours), func(h event.HourStats) bool { return s.AgeSeconds+h.AgeSeconds > maxHourAge.Seconds() })
}

// Tune compares the owner's scan interval with others, or returns nil if none of the reports is the owner's.
//
// The advice rests on all reports of the last day. Following it takes a restart, and a new relay has seen no lost notification yet. So on
// its report alone, the advice would be to go back to the old interval.
func Tune(reports []SavedReport) *Tuning {
	i := slices.IndexFunc(reports, func(r SavedReport) bool { return r.IsOwner })
	if i < 0 {
		return nil
	}
	owner := &reports[i].Report
	t := &Tuning{present: event.ToDuration(owner.ScanIntervalSeconds).Round(time.Millisecond), listens: owner.Wake != "none"}
	for i := range reports {
		t.addCounts(&reports[i])
	}
	t.Events = max(t.Events, t.Waited) // an event may have waited, and then failed
	for _, interval := range []time.Duration{shorter(t.present), t.present, longer(t.present)} {
		if interval >= minInterval {
			t.Intervals = append(t.Intervals, Interval{interval.Seconds(), interval == t.present, t.idleStatements(interval)})
		}
	}
	t.Advice = t.advise()
	if t.listens && !owner.ListenerConnected {
		t.PutFaultFirst("the owner's listener is not connected")
	}
	return t
}

// addCounts adds the events of a report to t.Events and t.Waited.
func (t *Tuning) addCounts(r *SavedReport) {
	listened := r.Report.Wake != "none"
	if t.listens && !listened { // these events say nothing about the notifications
		return
	}
	for _, hour := range r.lastDay() {
		t.Events += hour.Published
		if listened {
			t.Waited += hour.MissedNotifications
		} else {
			t.Waited += hour.FoundByScan
		}
	}
}

// idleStatements returns the number of statements that an idle relay with a scan interval runs in a minute.
func (t *Tuning) idleStatements(interval time.Duration) int64 {
	scans := int64(math.Round(60 / interval.Seconds()))
	statements := scans + min(scans, maxHeartbeatsPerMinute) + checksPerMinute
	if t.listens {
		statements += pingsPerMinute
	}
	return statements
}

// advise returns the advice for notifications that have no known fault.
func (t *Tuning) advise() string {
	const (
		notListening = "events wait for the scan, because the relay does not listen (--wake=none)"
		noneWaited   = "no event had to wait for the scan in the last day"
	)
	lost := fmt.Sprintf("in the last day, %d of %d events had to wait for the scan, because notifications were lost", t.Waited, t.Events)
	isShort := t.present <= shortInterval
	switch {
	case !t.listens && isShort:
		return fmt.Sprintf("Keep %s: %s. A shorter interval gains less than a second.", t.present, notListening)
	case !t.listens:
		return fmt.Sprintf("Choose %s, unless a delay of %s does no harm: %s.", shortInterval, t.present, notListening)
	case t.Waited > 0 && isShort:
		return fmt.Sprintf("Keep %s: %s. A shorter interval gains less than a second.", t.present, lost)
	case t.Waited > 0:
		return fmt.Sprintf("Choose %s: %s. Keep %s if that delay does no harm, or if you have mended the cause.", shortInterval, lost, t.present)
	case t.Events == 0:
		return fmt.Sprintf("Keep %s for now: no event was reported in the last day.", t.present)
	case t.present < defaultInterval:
		return fmt.Sprintf("Choose %s: %s, so the shorter interval has only cost statements.", defaultInterval, noneWaited)
	}
	return fmt.Sprintf("Keep %s: %s, so the interval does not matter.", t.present, noneWaited)
}

// PutFaultFirst replaces the advice with the advice to mend a fault that makes events wait for the scan. fault is a phrase that names it.
// It does nothing if the owner does not use notifications.
func (t *Tuning) PutFaultFirst(fault string) {
	if !t.listens {
		return
	}
	t.Advice = "First mend the notifications: " + fault + "."
	if t.present > shortInterval {
		t.Advice += fmt.Sprintf(" Choose %s only if you can't.", shortInterval)
	}
}

func shorter(interval time.Duration) time.Duration {
	if interval > shortInterval {
		return shortInterval
	}
	return interval / 5
}

func longer(interval time.Duration) time.Duration {
	switch {
	case interval < defaultInterval:
		return defaultInterval
	case interval < longInterval:
		return longInterval
	}
	return 2 * interval
}
