package web

import (
	"math"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// chart is the data for two bar charts of the last hour: the number of events published in each minute, and their lag.
type chart struct {
	Minutes [60]event.MinuteStats // the current minute is the last
	Scale   [3]int                // labels for the number of events, from the top down
}

// newChart returns a chart of the hour before now from the minutes that relays have reported. It returns nil if no event was published. If
// the owner has changed within a minute, the chart shows the sum of the events, and the higher lags.
func newChart(history []event.MinuteStats, now time.Time) *chart {
	c, most := &chart{}, 0
	for _, m := range history {
		age := int(now.Truncate(time.Minute).Sub(m.At.Truncate(time.Minute)) / time.Minute)
		if age < 0 || age >= len(c.Minutes) {
			continue
		}
		sum := &c.Minutes[len(c.Minutes)-1-age]
		sum.At, sum.Published = m.At, sum.Published+m.Published
		sum.MedianLagSeconds, sum.MaxLagSeconds = max(sum.MedianLagSeconds, m.MedianLagSeconds), max(sum.MaxLagSeconds, m.MaxLagSeconds)
		most = max(most, sum.Published)
	}
	if most == 0 {
		return nil
	}
	step := 2 * math.Pow(10, math.Floor(math.Log10(float64(most)))) // so that the top and its half are round numbers
	top := int(math.Ceil(float64(most)/step) * step)
	c.Scale = [3]int{top, top / 2, 0}
	return c
}

// LagHeight returns the height of the bar for a lag on a logarithmic scale, from 0 for a millisecond to 5 for 100 seconds. Even the
// shortest lag gets a bar that is visible.
func (*chart) LagHeight(seconds float64) float64 {
	return min(max(math.Log10(max(seconds, 0)*1000), 0.1), 5)
}

// LateThreshold returns the lag from which an event is late.
func (*chart) LateThreshold() time.Duration { return event.LateThreshold }
