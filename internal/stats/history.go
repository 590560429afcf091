package stats

import (
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// historyLength is the number of minutes in a history, including the current minute.
const historyLength = 60

// history contains the lags of the events that were published in each minute of the last hour. A minute overwrites the one that was an hour
// before. The zero value is ready to use.
type history [historyLength]minute

// minute contains the lags of the events that were published in one minute.
type minute struct {
	began  time.Time
	lags   lagHistogram
	maxLag time.Duration
}

// at returns the minute that contains the time t. It is empty if no event was published in this minute.
func (h *history) at(t time.Time) *minute {
	began := t.UTC().Truncate(time.Minute)
	m := &h[began.Unix()/60%historyLength]
	if !m.began.Equal(began) {
		*m = minute{began: began}
	}
	return m
}

// add counts an event that was published in this minute.
func (m *minute) add(lag time.Duration) {
	m.lags.add(lag)
	m.maxLag = max(m.maxLag, lag)
}

// minutes returns statistics of each minute of the last hour, the oldest first. The last one is the current minute.
func (h *history) minutes(now time.Time) []event.MinuteStats {
	stats := make([]event.MinuteStats, historyLength)
	for i := range stats {
		m := h.at(now.Add(time.Duration(i+1-historyLength) * time.Minute))
		median := min(m.lags.quantile(0.5), m.maxLag) // the histogram rounds the median, so it can be higher than the exact maximum
		stats[i] = event.MinuteStats{
			At: m.began, Published: int(m.lags.events), MedianLagSeconds: median.Seconds(), MaxLagSeconds: m.maxLag.Seconds(),
		}
	}
	return stats
}
