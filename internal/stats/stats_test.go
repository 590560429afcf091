package stats

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestTuningEndsInANumber(t *testing.T) {
	for _, c := range []struct {
		seconds       float64
		wake          string
		missed        int64
		table, advice string
	}{
		{5, "notify", 0, "[{1 false 130} {5 true 34} {30 false 14}] 0", "Keep 5s: the interval does not matter"},
		{5, "notify", 2, "[{1 false 130} {5 true 34} {30 false 14}] 2", "Choose 1s, unless a delay of 5s does no harm"},
		{60, "notify", 2, "[{1 false 130} {60 true 12} {120 false 12}] 2", "Choose 1s"},
		{1, "notify", 2, "[{0.2 false 430} {1 true 130} {5 false 34}] 2", "Keep 1s: events have waited"},
		{1, "notify", 0, "[{0.2 false 430} {1 true 130} {5 false 34}] 0", "Choose 5s"},
		{5, "none", 0, "[{1 false 126} {5 true 30} {30 false 10}] 3", "Choose 1s"},
		{0.01, "none", 0, "[{0.01 true 6126} {5 false 30}] 3", "Keep 10ms"},
	} {
		got := Tune(&event.Report{
			ScanIntervalSeconds: c.seconds, Wake: c.wake, Events: 2,
			MissedNotifications: c.missed, FoundByReason: map[string]int64{"scan": 3},
		})
		if fmt.Sprint(got.Intervals, got.Waited) != c.table || got.Waited > got.Events || !strings.HasPrefix(got.Advice, c.advice) {
			t.Errorf("got %+v, want %+v", got, c)
		}
	}
	if got := Tune(&event.Report{ScanIntervalSeconds: 1, Wake: "notify"}).Advice; !strings.HasPrefix(got, "Keep 1s for now") {
		t.Error("without events:", got)
	}
}

// A scan may find an event just before its notification arrives. Such events did not have to wait for the scan.
func TestEventsFoundByAScanAreNotMissed(t *testing.T) {
	s := New()
	s.AddPublished("scan", make([]time.Duration, 4))
	var report event.Report
	if s.AddToReport(&report); report.Events != 4 || report.MissedNotifications != 0 {
		t.Errorf("%+v", report)
	}
}

func TestStatsForgetAfterADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New()
		for hour := range 72 {
			s.AddPublished("notify", make([]time.Duration, 10))
			if hour%2 == 0 {
				s.AddMissedNotifications(1)
			}
			time.Sleep(time.Hour)
		}
		var report event.Report
		s.AddToReport(&report)
		if report.PeriodSeconds < 24*3600 || report.PeriodSeconds > 26*3600 {
			t.Errorf("covers %v s", report.PeriodSeconds)
		}
		if n := report.MissedNotifications; report.Events != 250 || n != 12 && n != 13 {
			t.Errorf("counts %d events, %d missed", report.Events, n)
		}
	})
}
