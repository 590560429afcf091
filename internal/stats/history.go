package stats

import (
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// historyLength is the number of minutes in a history, including the current minute.
const historyLength = 60

// history contains statistics of the events that were published in each minute of the last hour. The zero value is ready to use.
type history struct {
	current minute
	past    [historyLength]event.MinuteStats // a minute overwrites the one that was an hour before
}

// minute contains the lags of the events that were published in one minute.
type minute struct {
	began  time.Time
	lags   lagHistogram
	maxLag time.Duration
}

// at returns the current minute, and first begins a new one if necessary.
func (h *history) at(now time.Time) *minute {
	if began := now.UTC().Truncate(time.Minute); !h.current.began.Equal(began) {
		h.saveCurrent()
		h.current = minute{began: began}
	}
	return &h.current
}

// saveCurrent copies the statistics of the current minute to h.past.
func (h *history) saveCurrent() {
	m := &h.current
	median := min(m.lags.quantile(0.5), m.maxLag) // the histogram rounds the median, so it can be higher than the exact maximum
	h.past[m.began.Minute()] = event.MinuteStats{
		At: m.began, Published: int(m.lags.events), MedianLagSeconds: median.Seconds(), MaxLagSeconds: m.maxLag.Seconds(),
	}
}

// add counts an event that was published in this minute.
func (m *minute) add(lag time.Duration) {
	m.lags.add(lag)
	m.maxLag = max(m.maxLag, lag)
}

// minutes returns statistics of each minute of the last hour, the oldest first. The last one is the current minute.
func (h *history) minutes(now time.Time) []event.MinuteStats {
	last := h.at(now).began
	h.saveCurrent()
	stats := make([]event.MinuteStats, historyLength)
	for i := range stats {
		stats[i].At = last.Add(time.Duration(i+1-historyLength) * time.Minute)
		if saved := h.past[stats[i].At.Minute()]; saved.At.Equal(stats[i].At) {
			stats[i] = saved
		}
	}
	return stats
}
