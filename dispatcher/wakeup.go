package dispatcher

import (
	"log/slog"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// Reason is why the relay looked for events.
type Reason string

// The reasons for a claim.
const (
	ReasonStart     Reason = "start"     // the relay has just become the owner for the first time
	ReasonNotify    Reason = "notify"    // the listener woke the relay
	ReasonScan      Reason = "scan"      // the scan interval was over, or the relay has --wake=none
	ReasonDue       Reason = "due"       // a retry or a scheduled event was due, or a held one could go on
	ReasonReconnect Reason = "reconnect" // the connection to PostgreSQL or RabbitMQ was lost, and works again
	ReasonPoll      Reason = "poll"      // the listener was not connected, so the relay polled
	ReasonBacklog   Reason = "backlog"   // the last claim could not take all events, because there were too many or too many were in flight
	ReasonBulk      Reason = "bulk"      // there was room for bulk events, or for those of a large redelivery or an ended pause
)

// reasons contains each Reason, for the label values of the metrics.
var reasons = [...]Reason{ReasonStart, ReasonNotify, ReasonScan, ReasonDue, ReasonReconnect, ReasonPoll, ReasonBacklog, ReasonBulk}

const (
	// The owner is busy for busyTime after a notification or a claim of events. Its claims then look only that far ahead for due events,
	// or each would read all the events that an open transaction has scheduled. One more claim follows, and looks further.
	busyTime = 250 * time.Millisecond
	// forever is how far the other claims and the scans look ahead.
	forever = 100 * 365 * 24 * time.Hour
	// Without notifications the relay polls. The time between two polls doubles from minPollInterval up to the scan interval, but only up to
	// maxPollInterval if the listener is down.
	minPollInterval = time.Millisecond
	maxPollInterval = time.Second
	// notificationGrace is how long the relay waits for the notification of an event that a scan has found, before it counts it as missed.
	notificationGrace = time.Second
	// missedSubject is the subject of the log lines about that.
	missedSubject = "notifications"
)

// wakeUp says when the loop claims new events.
type wakeUp struct {
	pollAt       time.Time // when to claim; in the past if there may be news
	reason       Reason    // why; empty unless something has woken the loop
	busyUntil    time.Time
	pollInterval time.Duration

	unnotified int       // number of events that were found without a notification, which may still come
	missedAt   time.Time // when they count as missed; zero if a notification has come since
}

// wake makes the loop claim as soon as it can.
func (t *term) wake(reason Reason) {
	t.opts.Metrics.Wakeups.WithLabelValues(string(reason)).Inc()
	t.wakeUp.pollAt = time.Time{}
	if t.wakeUp.reason == "" || t.wakeUp.reason == ReasonScan {
		t.wakeUp.reason = reason
	}
}

// isBusy reports whether a notification has come or events were claimed within the last busyTime.
func (t *term) isBusy() bool { return t.now.Before(t.wakeUp.busyUntil) }

// isListenerDown reports whether the relay should get notifications, but can't.
func (t *term) isListenerDown() bool {
	_, listens := t.listener.RoundTrip()
	return !listens && t.listener != noListener{}
}

// handleNotification handles the notification of a writer.
func (t *term) handleNotification() {
	t.wake(ReasonNotify)
	t.wakeUp.busyUntil = time.Now().Add(busyTime)
	// If events were found before their notification, it was late, but not lost.
	t.wakeUp.unnotified = 0
	t.wakeUp.missedAt = time.Time{}
	if t.stats.AddNotification() {
		t.eventLog.Resolve(missedSubject, "notifications arrive again")
		chans.Signal(t.reportNow)
	}
}

// handleRequest handles the notification of an operator, who may have freed held events.
func (t *term) handleRequest() {
	t.wake(ReasonNotify)
	t.wakeUp.busyUntil = time.Now().Add(busyTime)
	t.scans.isRequested = true
}

// reasonForNew returns the reason for the new events of the next claim, which may run only because other events are due.
func (t *term) reasonForNew() Reason {
	_, listens := t.listener.RoundTrip()
	switch {
	case t.wakeUp.reason != "":
		return t.wakeUp.reason
	case listens && t.wakeUp.missedAt.IsZero():
		return ReasonNotify
	case listens, t.listener == noListener{}:
		return ReasonScan
	}
	return ReasonPoll
}

// commonArgs returns the arguments that the next claim or scan has in common.
func (t *term) commonArgs() scanner.CommonArgs {
	args := scanner.CommonArgs{Term: t.id, LookAhead: forever, SkippedIDs: t.skipped.ids()}
	if t.isBusy() {
		args.LookAhead = busyTime
	}
	return args
}

// planNextPoll is called after each claim of new events. newEvents is the number of those that it has taken.
func (t *term) planNextPoll(claim *scanner.Claim, newEvents int, lookAhead time.Duration) {
	w := &t.wakeUp
	_, listens := t.listener.RoundTrip()
	wasWoken := w.reason != "" && w.reason != ReasonScan // a busy loop also claims without a reason
	if listens && !wasWoken && newEvents > 0 {
		if w.unnotified == 0 {
			w.missedAt = time.Now().Add(notificationGrace) // not t.now, because the claim may have taken long
		}
		w.unnotified += newEvents
	}
	wait := lookAhead
	if len(claim.Events) > 0 {
		w.busyUntil = t.now.Add(busyTime)
		w.pollInterval = 0
		wait = busyTime
	}
	if !listens {
		wait = min(wait, t.nextPollInterval())
	}
	w.pollAt = t.now.Add(wait)
	w.reason = ""
	if claim.MoreNew && !t.gates.isPaused("") {
		w.pollAt = time.Time{}
		w.reason = ReasonBacklog
	}
}

// nextPollInterval doubles the time between two polls of a relay without notifications, and returns it.
func (t *term) nextPollInterval() time.Duration {
	w := &t.wakeUp
	w.pollInterval = min(max(2*w.pollInterval, minPollInterval), t.ScanInterval())
	if t.isListenerDown() {
		w.pollInterval = min(w.pollInterval, maxPollInterval)
	}
	if w.pollInterval == t.ScanInterval() { // the scans are enough
		return forever
	}
	return w.pollInterval
}

// planPollAfterScan makes the loop claim when the first event that a scan has found is due.
func (t *term) planPollAfterScan(found *scanner.ScanResult) {
	if t.isBusy() { // the loop claims soon anyway, and most events that the scan has seen were only on their way
		return
	}
	wait := forever
	for _, dueIn := range found.DueIn {
		wait = min(wait, dueIn)
	}
	if found.HasNew || !t.gates.hasPauses(found.Pauses) {
		wait = 0
	}
	w := &t.wakeUp
	pollAt := time.Now().Add(wait)
	if !pollAt.Before(w.pollAt) {
		return
	}
	w.pollAt = pollAt
	if wait <= 0 && w.reason == "" {
		w.reason = ReasonScan
	}
}

// reportMissedNotifications reports the events whose notification has not come within notificationGrace.
func (t *term) reportMissedNotifications() {
	w := &t.wakeUp
	if w.unnotified == 0 || t.now.Before(w.missedAt) {
		return
	}
	t.opts.Metrics.MissedNotifications.Add(float64(w.unnotified))
	if t.stats.AddMissedNotifications(w.unnotified) {
		chans.Signal(t.reportNow)
	}
	t.eventLog.CountEvents(slog.LevelWarn, "the scan found events without a notification: run outbox-relay doctor to find the cause",
		throttle.Cause{Subject: missedSubject}, w.unnotified, "see", t.opts.Suggest("outbox-relay doctor"))
	t.opts.CheckSetup()
	w.unnotified = 0
}
