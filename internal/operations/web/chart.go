package web

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// chart is the data for two bar charts of the last hour: the number of events published in each minute, and their lag. Each is an SVG image
// that is chartWidth wide and chartHeight high.
type chart struct {
	MaxPublished                    int     // highest number of events published in one minute
	MedianLagSeconds, MaxLagSeconds float64 // in seconds, over the last hour
	LateY                           float64 // position of the line that shows the lag from which an event is late
	Bars                            []minuteBars
}

// minuteBars contains the positions and heights of the bars for one minute. Each Y is the position of the upper end of a bar.
type minuteBars struct {
	X                           int
	PublishedY, PublishedHeight float64 // bar for the number of published events
	MedianLagY, MedianLagHeight float64
	MaxLagY, MaxLagHeight       float64
	Text                        string // describes the minute in words
}

const (
	chartMinutes = 60
	chartWidth   = 600
	chartHeight  = 80
	// lowestLag and highestLag are the ends of the logarithmic scale for lags, in seconds.
	lowestLag, highestLag = 0.001, 3600
)

// newChart returns a chart of the hour before now from the reports of the relays. It returns nil if no event was published.
func newChart(relays []admin.ConnectedRelay, now time.Time) *chart {
	var byAge [chartMinutes][]event.MinuteStats // index 0 has the statistics of all relays for the current minute, 1 for the minute before
	var all []event.MinuteStats
	c := &chart{LateY: chartHeight - lagHeight(event.LateThreshold.Seconds())}
	for _, relay := range relays {
		if relay.Report == nil {
			continue
		}
		for _, m := range relay.Report.History {
			age := int(now.Truncate(time.Minute).Sub(m.At.Truncate(time.Minute)) / time.Minute)
			if age >= 0 && age < chartMinutes && m.Published > 0 {
				byAge[age], all = append(byAge[age], m), append(all, m)
			}
		}
	}
	if len(all) == 0 {
		return nil
	}
	_, c.MedianLagSeconds, c.MaxLagSeconds = summarize(all)
	for _, minutes := range byAge {
		published, _, _ := summarize(minutes)
		c.MaxPublished = max(c.MaxPublished, published)
	}
	for age, minutes := range slices.Backward(byAge[:]) {
		if len(minutes) > 0 {
			c.Bars = append(c.Bars, c.newBars(age, minutes))
		}
	}
	return c
}

// newBars returns the bars for the minute that began age minutes before the current one. stats contains the statistics of each relay for
// this minute.
func (c *chart) newBars(age int, stats []event.MinuteStats) minuteBars {
	published, median, longest := summarize(stats)
	b := minuteBars{
		X: (chartMinutes - 1 - age) * chartWidth / chartMinutes, PublishedHeight: chartHeight * float64(published) / float64(c.MaxPublished),
		MedianLagHeight: lagHeight(median), MaxLagHeight: lagHeight(longest),
		Text: fmt.Sprintf("%s: %s published, median lag %s, longest %s", stats[0].At.UTC().Format("15:04Z"), countEvents(int64(published)),
			admin.ToRoundedDuration(median), admin.ToRoundedDuration(longest)),
	}
	b.PublishedY, b.MedianLagY, b.MaxLagY = chartHeight-b.PublishedHeight, chartHeight-b.MedianLagHeight, chartHeight-b.MaxLagHeight
	return b
}

// lagHeight returns the height of the bar for a lag. It is at least 3 % of the chart, so that the bar is visible.
func lagHeight(seconds float64) float64 {
	share := math.Log(max(seconds, lowestLag)/lowestLag) / math.Log(highestLag/lowestLag)
	return math.Round(chartHeight * min(max(share, 0.03), 1))
}

// summarize returns the number of published events, their median lag and their longest lag. If there is more than one element in stats, the
// median is approximate.
func summarize(stats []event.MinuteStats) (published int, median, longest float64) {
	for _, m := range stats {
		published += m.Published
		longest = max(longest, m.MaxLagSeconds)
	}
	sorted := slices.SortedFunc(slices.Values(stats), func(a, b event.MinuteStats) int {
		return cmp.Compare(a.MedianLagSeconds, b.MedianLagSeconds)
	})
	counted := 0
	for _, m := range sorted {
		if counted += m.Published; 2*counted >= published {
			return published, m.MedianLagSeconds, longest
		}
	}
	return published, 0, longest
}
