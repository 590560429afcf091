package stats

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestHistoryHasTheLastHourMinuteByMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New()
		publish := func(lags ...time.Duration) {
			s.AddPublished("notify", lags)
		}
		check := func(want ...event.MinuteStats) {
			t.Helper()
			got := minutes(s)
			if len(got) < len(want) {
				t.Fatalf("%+v", got)
			}
			if len(got) > 0 && got[len(got)-1].At != time.Now().UTC().Truncate(time.Minute) {
				t.Errorf("the last minute is not the current one: %+v", got)
			}
			for i, m := range got[len(got)-len(want):] {
				w := want[i]
				medianIsRight := m.MedianLagSeconds >= w.MedianLagSeconds*15/16 && m.MedianLagSeconds <= w.MedianLagSeconds*17/16
				if m.Published != w.Published || m.MaxLagSeconds != w.MaxLagSeconds || !medianIsRight {
					t.Errorf("got %+v, want %+v", m, w)
				}
			}
		}
		check()
		publish(time.Millisecond, 2*time.Millisecond, time.Second)
		check(event.MinuteStats{Published: 3, MedianLagSeconds: 0.002, MaxLagSeconds: 1})
		time.Sleep(30 * time.Second)
		publish(time.Millisecond)
		time.Sleep(2 * time.Minute)
		publish(time.Hour)
		check(event.MinuteStats{Published: 4, MedianLagSeconds: 0.001, MaxLagSeconds: 1},
			event.MinuteStats{Published: 1, MedianLagSeconds: 3600, MaxLagSeconds: 3600})
		for range 200 {
			time.Sleep(time.Minute)
			publish(time.Millisecond)
		}
		one := event.MinuteStats{Published: 1, MedianLagSeconds: 0.001, MaxLagSeconds: 0.001}
		check(one, one)
		if n := len(minutes(s)); n != historyLength {
			t.Errorf("%d minutes, want %d", n, historyLength)
		}
		time.Sleep(24 * time.Hour)
		if n := len(minutes(s)); n != 0 {
			t.Errorf("%d minutes after a day without events", n)
		}
	})
}

// minutes returns the history in a report.
func minutes(s *Stats) []event.MinuteStats {
	var report event.Report
	s.AddToReport(&report)
	return report.History
}

func BenchmarkAddPublished(b *testing.B) {
	const events = 500
	s, lags := New(), make([]time.Duration, events)
	for b.Loop() {
		s.AddPublished("poll", lags)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*events), "ns/event")
}
