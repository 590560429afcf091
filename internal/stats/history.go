package stats

import (
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// historyLength is the number of minutes in a history, including the current minute.
const historyLength = 60

// history contains statistics of each minute of the last hour in which something was counted. The zero value is ready to use.
type history struct {
	minutes []event.MinuteStats // the oldest first
	lags    lagHistogram        // of the events that were published in the last element of minutes
}

// at returns the current minute, and first begins a new one if necessary.
func (h *history) at(now time.Time) *event.MinuteStats {
	if began := now.UTC().Truncate(time.Minute); len(h.minutes) == 0 || began.After(h.minutes[len(h.minutes)-1].At) {
		h.minutes = append(h.lastHour(now), event.MinuteStats{At: began})
		h.lags = lagHistogram{}
	}
	return &h.minutes[len(h.minutes)-1]
}

// addPublished counts events that were published now, with the lag of each.
func (h *history) addPublished(now time.Time, lags []time.Duration) {
	m := h.at(now)
	m.Published += len(lags)
	for _, lag := range lags {
		h.lags.add(lag)
		m.MaxLagSeconds = max(m.MaxLagSeconds, lag.Seconds())
	}
}

// lastHour returns a copy of the minutes of the last hour, the oldest first. It is never nil.
func (h *history) lastHour(now time.Time) []event.MinuteStats {
	if len(h.minutes) > 0 {
		last := &h.minutes[len(h.minutes)-1]
		// The histogram rounds the median, so it can be higher than the exact maximum.
		last.MedianLagSeconds = min(h.lags.quantile(0.5).Seconds(), last.MaxLagSeconds)
	}
	minutes := []event.MinuteStats{}
	for _, m := range h.minutes {
		if now.Sub(m.At) < historyLength*time.Minute {
			minutes = append(minutes, m)
		}
	}
	return minutes
}
