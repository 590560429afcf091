package dispatch

import (
	"log/slog"
	"time"
)

// notificationGrace is how long the relay waits for the notification of an event that a scan has found, before it counts the notification
// as missed.
const notificationGrace = time.Second

// reportMissed counts missed notifications in the metrics and the report, and logs them at most once a minute.
func (r *Relay) reportMissed(events int) {
	r.opts.Metrics.MissedNotifications.Add(float64(events))
	r.stats.AddMissedNotifications(events)
	r.eventLog.CountEvents(slog.LevelWarn, "the scan found events without a notification: run outbox-relay doctor to find the cause", "", events)
	r.eventLog.Flush()
}
