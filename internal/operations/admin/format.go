package admin

import (
	"fmt"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// FormatDuration formats a duration with the precision that people need: 850ms, 12s, 5m10s, 3h20m, 12d.
func FormatDuration(d time.Duration) string {
	switch {
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	case d < time.Hour:
		return d.Round(time.Second).String()
	case d < 72*time.Hour:
		return strings.TrimSuffix(d.Round(time.Minute).String(), "0s")
	}
	return fmt.Sprintf("%dd", int(d.Hours()/24))
}

// ToRoundedDuration converts seconds to a duration, and rounds it so that its text is short: 85µs, 12.34ms, 5.67s.
func ToRoundedDuration(seconds float64) time.Duration {
	d := event.ToDuration(seconds)
	switch {
	case d < time.Millisecond:
		return d.Round(time.Microsecond)
	case d < time.Second:
		return d.Round(10 * time.Microsecond)
	default:
		return d.Round(10 * time.Millisecond)
	}
}

// FormatTime formats a time in UTC with milliseconds. If at is nil, it returns "?".
func FormatTime(at *time.Time) string {
	if at == nil {
		return "?"
	}
	return at.UTC().Format("2006-01-02 15:04:05.000Z")
}
