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
		{5, "notify", 0, "[{1 false 130} {5 true 34} {30 false 14}] 0", "Keep 5s: no event had to wait"},
		{5, "notify", 2, "[{1 false 130} {5 true 34} {30 false 14}] 2", "Choose 1s: in the last day, 2 of 2 events"},
		{60, "notify", 2, "[{1 false 130} {60 true 12} {120 false 12}] 2", "Choose 1s"},
		{1, "notify", 2, "[{0.2 false 430} {1 true 130} {5 false 34}] 2", "Keep 1s: in the last day, 2 of 2 events"},
		{1, "notify", 0, "[{0.2 false 430} {1 true 130} {5 false 34}] 0", "Choose 5s"},
		{5, "none", 0, "[{1 false 126} {5 true 30} {30 false 10}] 3", "Choose 1s"},
		{0.01, "none", 0, "[{0.01 true 6126} {5 false 30}] 3", "Keep 10ms"},
	} {
		got := Tune([]SavedReport{{IsOwner: true, Report: event.Report{
			ScanIntervalSeconds: c.seconds, Wake: c.wake, ListenerConnected: c.wake == "notify", Events: 2,
			MissedNotifications: c.missed, FoundByReason: map[string]int64{"scan": 3},
		}}})
		if fmt.Sprint(got.Intervals, got.Waited) != c.table || got.Waited > got.Events || !strings.HasPrefix(got.Advice, c.advice) {
			t.Errorf("got %+v, want %+v", got, c)
		}
	}
}

func TestTuningRestsOnTheLastDayOfAllRelays(t *testing.T) {
	const hour = 3600
	owner := SavedReport{IsOwner: true, Report: event.Report{ScanIntervalSeconds: 1, Wake: "notify", ListenerConnected: true}}
	ended := event.Report{Wake: "notify", Hours: []event.HourStats{{AgeSeconds: 20 * hour, Published: 3, MissedNotifications: 1}, {Published: 4}}}
	for _, c := range []struct {
		name   string
		other  SavedReport
		advice string
	}{
		{"no events", SavedReport{}, "Keep 1s for now"},
		{"a relay that has ended", SavedReport{AgeSeconds: hour, Report: ended}, "Keep 1s: in the last day, 1 of 7 events"},
		{"a loss more than a day ago", SavedReport{AgeSeconds: 6 * hour, Report: ended}, "Choose 5s"},
		{"an older relay", SavedReport{Report: event.Report{Events: 5, MissedNotifications: 2}}, "Keep 1s: in the last day, 2 of 5 events"},
		{"a relay that did not listen", SavedReport{Report: event.Report{Wake: "none", FoundByReason: map[string]int64{"scan": 3}}}, "Keep 1s for now"},
	} {
		if got := Tune([]SavedReport{c.other, owner}).Advice; !strings.HasPrefix(got, c.advice) {
			t.Errorf("%s: %s", c.name, got)
		}
	}
	owner.Report.ListenerConnected = false
	if got := Tune([]SavedReport{owner}).Advice; got != "First mend the notifications: the owner's listener is not connected." {
		t.Error("without a listener:", got)
	}
	if got := Tune([]SavedReport{{Report: ended}}); got != nil {
		t.Errorf("without an owner: %+v", got)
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
