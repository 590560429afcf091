package web

import (
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

func TestChart(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 5, 4, 13, 30, 30, 0, time.UTC)
	relay := func(minutes ...event.MinuteStats) admin.ConnectedRelay {
		return admin.ConnectedRelay{Report: &event.Report{History: minutes}}
	}
	if c := newChart([]admin.ConnectedRelay{{}, relay(event.MinuteStats{At: now})}, now); c != nil {
		t.Errorf("a chart without events: %+v", c)
	}
	c := newChart([]admin.ConnectedRelay{
		relay(event.MinuteStats{At: now.Add(-2 * time.Hour), Published: 1000, MaxLagSeconds: 99},
			event.MinuteStats{At: now.Add(-59 * time.Minute), Published: 10, MedianLagSeconds: 0.002, MaxLagSeconds: 8}),
		relay(event.MinuteStats{At: now.Add(-time.Minute), Published: 30, MedianLagSeconds: 0.004, MaxLagSeconds: 0.01}),
		relay(event.MinuteStats{At: now.Add(-time.Minute), Published: 10, MedianLagSeconds: 1, MaxLagSeconds: 2}),
	}, now)
	if c.MaxPublished != 40 || c.MedianLagSeconds != 0.004 || c.MaxLagSeconds != 8 || len(c.Bars) != 2 {
		t.Fatalf("%+v", c)
	}
	first, last := c.Bars[0], c.Bars[1]
	if first.X != 0 || first.PublishedHeight != 20 || first.MaxLagY >= c.LateY || last.X != 580 || last.PublishedY != 0 || last.MedianLagY <= c.LateY {
		t.Errorf("%+v", c)
	}
	if want := "13:29Z: 40 events published, median lag 4ms, longest 2s"; last.Text != want {
		t.Errorf("%q, want %q", last.Text, want)
	}
}
