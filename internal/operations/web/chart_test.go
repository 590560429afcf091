package web

import (
	"strings"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestChart(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 5, 4, 13, 30, 30, 0, time.UTC)
	if c := newChart([]event.MinuteStats{{At: now}}, now); c != nil {
		t.Errorf("a chart without events: %+v", c)
	}
	c := newChart([]event.MinuteStats{
		{At: now.Add(-2 * time.Hour), Published: 1000, MaxLagSeconds: 99},
		{At: now.Add(-59 * time.Minute), Published: 10, MedianLagSeconds: 0.002, MaxLagSeconds: 8},
		{At: now.Add(-time.Minute), Published: 30, MedianLagSeconds: 0.004, MaxLagSeconds: 0.01},
		{At: now.Add(-time.Minute), Published: 10, MedianLagSeconds: 1, MaxLagSeconds: 2},
	}, now)
	first, last := c.Minutes[0], c.Minutes[58]
	if c.Scale != [3]int{40, 20, 0} || first.Published != 10 || last.Published != 40 || last.MedianLagSeconds != 1 || last.MaxLagSeconds != 2 {
		t.Errorf("%+v", c)
	}
	var svg strings.Builder
	if err := templates["overview"].ExecuteTemplate(&svg, "chart", c); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		`viewBox="0 0 60 40"`, `x="58" width=".75" height="40"><title>13:29Z: 40 events, median lag 1s, longest 2s<`,
		`class="median" x="58" width=".75" height="3"`, "late after " + event.LateThreshold.String(),
	} {
		if !strings.Contains(svg.String(), want) {
			t.Errorf("the chart lacks %s: %s", want, &svg)
		}
	}
	for published, top := range map[int]int{1: 2, 9: 10, 101: 200, 67552: 80000} {
		if c := newChart([]event.MinuteStats{{At: now, Published: published}}, now); c.Scale[0] != top {
			t.Errorf("the scale for %d events is %v", published, c.Scale)
		}
	}
}
