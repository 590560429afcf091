package stats

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestAdvice(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		events, missed int64
		span, interval time.Duration
		wake, want     string
	}{
		{84201, 0, day, 5 * time.Second, "notify", "0 of 84,201 events had to wait for the scan in the last 24h. --scan-interval 5s costs an idle relay up to 22 statements a minute (10 of them at any interval); 30s would cost 12"},
		{84201, 0, day, time.Minute, "notify", "0 of 84,201 events had to wait for the scan in the last 24h. --scan-interval 1m costs an idle relay up to 11 statements a minute (10 of them at any interval), so a longer one saves little"},
		{12, 0, day, 5 * time.Second, "notify", "0 of 12 events had to wait for the scan in the last 24h. --scan-interval 5s costs an idle relay up to 22 statements a minute (10 of them at any interval). Before you change it, wait for 1,000 events and 1h"},
		{5000, 0, 90 * time.Second, 7 * time.Second, "notify", "0 of 5,000 events had to wait for the scan in the last 1m30s. --scan-interval 7s costs an idle relay up to 19 statements a minute (10 of them at any interval). Before you change it, wait for 1,000 events and 1h"},
		{5020, 20, 2*time.Hour + 5*time.Minute, 5 * time.Second, "notify", "20 of 5,020 events had to wait for the scan in the last 2h5m, the latest 3m ago, because no notification came. --scan-interval 5s costs an idle relay up to 22 statements a minute (10 of them at any interval); with a longer one they would have waited longer"},
		{9, 0, day, 10 * time.Millisecond, "none", "with --wake=none the relay looks at every scan interval, and more often while events come: --scan-interval 10ms costs an idle relay up to 6,006 statements a minute (6 of them at any interval)"},
	} {
		report := &event.Report{
			Events: c.events, MissedNotifications: c.missed, PeriodSeconds: c.span.Seconds(), ScanIntervalSeconds: c.interval.Seconds(), Wake: c.wake,
		}
		if got := adviceFor(report, time.Now().Add(-3*time.Minute)); got != c.want {
			t.Errorf("got  %s\nwant %s", got, c.want)
		}
	}
}

// A scan may find an event just before its notification arrives. Such events did not have to wait for the scan.
func TestEventsFoundByAScanAreNotMissed(t *testing.T) {
	s := New()
	s.AddPublished("scan", false, make([]time.Duration, 4))
	var report event.Report
	if s.AddToReport(&report); report.Events != 4 || report.MissedNotifications != 0 {
		t.Errorf("%+v", report)
	}
}

func TestStatsForgetAfterADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New()
		for hour := range 72 {
			s.AddPublished("notify", true, make([]time.Duration, 10))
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
