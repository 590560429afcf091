package stats

import (
	"fmt"
	"math"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

const (
	// An idle relay writes a heartbeat for each scan, but at most maxHeartbeatsPerMinute.
	maxHeartbeatsPerMinute = 120
	// Whatever the interval, the relay checks the schema's version, and an idle listener checks its connection with pings.
	versionChecksPerMinute, pingsPerMinute = 6, 4

	// Tune advises shortInterval if events have to wait for the scan, and otherwise at least defaultInterval. An interval above longInterval
	// saves almost no statements.
	shortInterval, defaultInterval, longInterval = time.Second, 5 * time.Second, 30 * time.Second
	// minInterval is the lowest value of --scan-interval.
	minInterval = 10 * time.Millisecond
)

// Tuning helps people to choose --scan-interval.
type Tuning struct {
	Intervals []Interval `json:"intervals"` // a shorter one, unless there is none; the present one; and a longer one
	Events    int64      `json:"events"`    // number of published events
	Waited    int64      `json:"waited"`    // how many had to wait for the scan; another interval changes only how long they wait
	Advice    string     `json:"advice"`    // a line that says which interval to choose, and why
}

// Interval is a value of --scan-interval, with its cost.
type Interval struct {
	Seconds        float64 `json:"seconds"` // also the worst delay after a lost notification
	IsPresent      bool    `json:"is_present"`
	IdleStatements int64   `json:"idle_statements_per_minute"`
}

// Tune compares the scan interval in a relay's report with others.
func Tune(report *event.Report) *Tuning {
	present := event.ToDuration(report.ScanIntervalSeconds).Round(time.Millisecond)
	t := &Tuning{Events: report.Events, Waited: report.MissedNotifications}
	checksPerMinute, cause := versionChecksPerMinute+pingsPerMinute, "notifications were lost"
	if report.Wake == "none" {
		t.Waited, checksPerMinute, cause = report.FoundByReason["scan"], versionChecksPerMinute, "the relay does not listen (--wake=none)"
	}
	t.Events = max(t.Events, t.Waited) // an event may have waited, and then failed
	for _, interval := range []time.Duration{shorter(present), present, longer(present)} {
		if interval >= minInterval {
			scans := math.Round(60 / interval.Seconds())
			statements := scans + min(scans, maxHeartbeatsPerMinute) + float64(checksPerMinute)
			t.Intervals = append(t.Intervals, Interval{interval.Seconds(), interval == present, int64(statements)})
		}
	}
	switch eventsWait := t.Waited > 0 || report.Wake == "none"; {
	case eventsWait && present > shortInterval:
		t.Advice = fmt.Sprintf("Choose %s, unless a delay of %s does no harm: events have waited for the scan, because %s.", shortInterval, present, cause)
	case eventsWait:
		t.Advice = fmt.Sprintf("Keep %s: events have waited for the scan, because %s, but a shorter interval gains less than a second.", present, cause)
	case t.Events == 0:
		t.Advice = fmt.Sprintf("Keep %s for now: the relay has reported no event yet.", present)
	case present < defaultInterval:
		t.Advice = fmt.Sprintf("Choose %s: no event had to wait for the scan, so the shorter interval has only cost statements.", defaultInterval)
	default:
		t.Advice = fmt.Sprintf("Keep %s: the interval does not matter, because no event had to wait for the scan so far.", present)
	}
	return t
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
