package web

import (
	"math"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// chartMinutes is the number of bars in a chart.
const chartMinutes = 60

// charts is the data for the bar charts of the last hour.
type charts struct {
	Minutes   [chartMinutes]event.MinuteStats // the current minute is the last
	Published *countChart
	Failures  *countChart
	Backlog   *countChart
}

// countChart is a bar chart of a number in each minute.
type countChart struct {
	Class    string // selects the color in style.css
	Label    string // says what the number is
	Bars     []bar  // only of minutes whose number is above 0
	Sum, Max int    // of the numbers
}

// bar is one minute in a countChart.
type bar struct {
	X     int // index of the minute
	At    time.Time
	Count int
}

// newCharts returns the charts of the hour before now, from the minutes that relays have reported. If several relays have reported a
// minute, the charts show the sums of their events and failures, and the highest lags and backlog.
func newCharts(history []event.MinuteStats, now time.Time) *charts {
	c := &charts{
		Published: &countChart{Class: "published", Label: "Events published"},
		Failures:  &countChart{Class: "failures", Label: "Failed attempts"},
		Backlog:   &countChart{Class: "backlog", Label: "Events that were due or FAILED"},
	}
	for _, m := range history {
		age := int(now.Truncate(time.Minute).Sub(m.At.Truncate(time.Minute)) / time.Minute)
		if age < 0 || age >= chartMinutes {
			continue
		}
		sum := &c.Minutes[chartMinutes-1-age]
		sum.At = m.At
		sum.Published += m.Published
		sum.Failures += m.Failures
		sum.Backlog = max(sum.Backlog, m.Backlog)
		sum.MedianLagSeconds = max(sum.MedianLagSeconds, m.MedianLagSeconds)
		sum.MaxLagSeconds = max(sum.MaxLagSeconds, m.MaxLagSeconds)
	}
	for x, m := range c.Minutes {
		c.Published.add(bar{x, m.At, m.Published})
		c.Failures.add(bar{x, m.At, m.Failures})
		c.Backlog.add(bar{x, m.At, m.Backlog})
	}
	return c
}

func (c *countChart) add(b bar) {
	if b.Count > 0 {
		c.Bars = append(c.Bars, b)
		c.Sum += b.Count
		c.Max = max(c.Max, b.Count)
	}
}

// Scale returns the labels of the vertical axis, from the top down. They are round numbers.
func (c *countChart) Scale() [3]int {
	highest := float64(max(c.Max, 1))
	step := 2 * math.Pow(10, math.Floor(math.Log10(highest)))
	top := int(math.Ceil(highest/step) * step)
	return [3]int{top, top / 2, 0}
}

// Height returns the height of the bar for a number. Even the smallest number gets a bar that is visible.
func (c *countChart) Height(count int) int { return max(count, c.Scale()[0]/50) }

// BacklogIsCut reports whether the backlog was so large that relays stopped counting it.
func (c *charts) BacklogIsCut() bool { return c.Backlog.Max >= event.MaxBacklog }

// LagHeight returns the height of the bar for a lag on a logarithmic scale, from 0 for a millisecond to 5 for 100 seconds. Even the
// shortest lag gets a bar that is visible.
func (*charts) LagHeight(seconds float64) float64 {
	return min(max(math.Log10(max(seconds, 0)*1000), 0.1), 5)
}

// LateThreshold returns the lag from which an event is late.
func (*charts) LateThreshold() time.Duration { return event.LateThreshold }
