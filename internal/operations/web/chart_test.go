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
	c := newCharts([]event.MinuteStats{
		{At: now.Add(-2 * time.Hour), Published: 1000, MaxLagSeconds: 99},
		{At: now.Add(-59 * time.Minute), Published: 10, MedianLagSeconds: 0.002, MaxLagSeconds: 8},
		// Two relays have reported the same minute.
		{At: now.Add(-time.Minute), Published: 30, MedianLagSeconds: 0.004, MaxLagSeconds: 0.01, Failures: 1, Backlog: 71},
		{At: now.Add(-time.Minute), Published: 10, MedianLagSeconds: 1, MaxLagSeconds: 2, Failures: 2, Backlog: 70},
	}, now)
	var html strings.Builder
	if err := templates["overview"].ExecuteTemplate(&html, "charts", c); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"50 in all", `viewBox="0 0 60 40"`, `x="0" width=".8" height="10"`, `x="58" width=".8" height="40"><title>Events published at 13:29Z: 40<`,
		"13:29Z: median 1s, longest 2s", `class="median" x="58" width=".8" height="3"`, "late after " + event.LateThreshold.String(),
		"Failed attempts at 13:29Z: 3<", "up to 71<",
	} {
		if !strings.Contains(html.String(), want) {
			t.Errorf("the charts lack %s: %s", want, &html)
		}
	}
	for highest, top := range map[int]int{0: 2, 1: 2, 9: 10, 101: 200, 67552: 80000} {
		if scale := (&countChart{Max: highest}).Scale(); scale[0] != top {
			t.Errorf("the scale for %d events is %v", highest, scale)
		}
	}
}
