package listener

import (
	"time"
)

// logFailed logs that the connection was lost, or that an attempt to connect failed. During an outage it logs
// each new cause, and otherwise one line a minute. The caller holds l.mu.
func (l *Listener) logFailed(err error) {
	downFor, wasDown := l.outage.Age()
	switch {
	case !l.outage.AllowError(err):
	case wasDown:
		l.opts.Logger.Warn("listener is still down", "error", err, "down_for", downFor.Round(time.Second))
	default:
		l.opts.Logger.Warn("listener is down: events are found by polling", "error", err)
	}
}

// logConnected logs that there is a connection again, or for the first time. The caller holds l.mu.
func (l *Listener) logConnected() {
	if downFor, wasDown := l.outage.Reset(); wasDown {
		l.opts.Logger.Info("listener is back", "down_for", downFor.Round(time.Millisecond))
	} else {
		l.opts.Logger.Info("listener is connected")
	}
}
