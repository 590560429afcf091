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
	minPollInterval, maxPollInterval = time.Millisecond, time.Second
	// notificationGrace is how long the relay waits for the notification of an event that a scan has found, before it counts it as missed.
	notificationGrace = time.Second
	// missedSubject is the subject of the log lines about that.
	missedSubject = "notifications"
)

// wakeUp says when the loop claims new events, and when it scans.
type wakeUp struct {
	pollAt       time.Time // when to claim; in the past if there may be news
	reason       Reason    // why; empty unless something has woken the loop
	busyUntil    time.Time
	pollInterval time.Duration

	nextScanAt      time.Time
	nextFullScanAt  time.Time // scans before this time only claim from the frontier, because the last full scan was slow
	isScanning      bool
	isScanRequested bool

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

func (t *term) handleNotification() {
	t.wake(ReasonNotify)
	t.wakeUp.busyUntil = time.Now().Add(busyTime)
	t.wakeUp.unnotified, t.wakeUp.missedAt = 0, time.Time{} // notifications are late, but not lost
	if t.stats.AddNotification() {
		t.eventLog.Resolve(missedSubject, "notifications arrive again")
		chans.Signal(t.reportNow)
	}
}

// handleRequest handles the notification of an operator, who may have freed held events, or of a standby, which wants a sign of life.
// The loop becomes busy, so that it gives another sign after all standbys have looked.
func (t *term) handleRequest() {
	t.wake(ReasonNotify)
	t.wakeUp.busyUntil = time.Now().Add(busyTime)
	t.wakeUp.isScanRequested = true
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
	v := scanner.CommonArgs{Term: t.id, ValidFor: t.ScanInterval() + ownerTimeout, LookAhead: forever, SkippedIDs: t.skipped.ids()}
	if t.now.Before(t.wakeUp.busyUntil) {
		v.ValidFor, v.LookAhead = ownerTimeout, busyTime
	}
	if len(t.inFlight) > 0 { // so that a standby soon takes them over if this relay dies
		v.ValidFor = ownerTimeout
	}
	return v
}

// promise records that a statement has promised a sign of life within validFor. If no other statement gives it, showLife does so in time.
func (t *term) promise(validFor time.Duration) {
	t.heartbeat.Reset(validFor - ownerTimeout + heartbeatInterval)
}

// planNextPoll is called after each claim of new events. newEvents is the number of those that it has taken.
func (t *term) planNextPoll(claim *scanner.Claim, newEvents int, lookAhead time.Duration) {
	w := &t.wakeUp
	_, listens := t.listener.RoundTrip()
	if listens && (w.reason == ReasonScan || w.reason == "") && newEvents > 0 { // a busy loop finds events without a scan, too
		if w.unnotified == 0 {
			w.missedAt = t.now.Add(notificationGrace)
		}
		w.unnotified += newEvents
	}
	if len(claim.Events) > 0 {
		w.busyUntil, w.pollInterval, lookAhead = t.now.Add(busyTime), 0, busyTime
	}
	wait := lookAhead
	if !listens {
		w.pollInterval = min(max(2*w.pollInterval, minPollInterval), t.ScanInterval())
		if t.listener != (noListener{}) {
			w.pollInterval = min(w.pollInterval, maxPollInterval)
		}
		if w.pollInterval < t.ScanInterval() { // otherwise the scans are enough
			wait = min(wait, w.pollInterval)
		}
	}
	w.pollAt, w.reason = t.now.Add(wait), ""
	if claim.MoreNew && !t.gates.isPaused("") {
		w.pollAt, w.reason = time.Time{}, ReasonBacklog
	}
}

// requestScan starts a scan if one is due, and reports missed notifications.
func (t *term) requestScan() {
	w := &t.wakeUp
	if w.unnotified > 0 && !t.now.Before(w.missedAt) {
		t.opts.Metrics.MissedNotifications.Add(float64(w.unnotified))
		if t.stats.AddMissedNotifications(w.unnotified) {
			chans.Signal(t.reportNow)
		}
		t.eventLog.CountEvents(slog.LevelWarn, "the scan found events without a notification: run outbox-relay doctor to find the cause",
			throttle.Cause{Subject: missedSubject}, w.unnotified)
		t.opts.CheckSetup()
		w.unnotified = 0
	}
	isDue := !t.now.Before(w.nextScanAt)
	if isDue {
		w.nextScanAt = t.now.Add(t.ScanInterval())
	}
	switch {
	case !w.isScanning && (w.isScanRequested || isDue && !t.now.Before(w.nextFullScanAt)):
		v := t.commonArgs()
		t.scans <- v
		t.promise(v.ValidFor)
		w.isScanning, w.isScanRequested = true, false
		t.opts.Metrics.Wakeups.WithLabelValues(string(ReasonScan)).Inc()
	case isDue && !t.now.Before(w.busyUntil):
		t.wake(ReasonScan)
	}
}

// handleScanPart lets the next claims take what a scan has found.
func (t *term) handleScanPart(found scanPart) error {
	w := &t.wakeUp
	if found.err != nil {
		return found.err
	}
	if f := found.indexes; f != nil {
		t.frontier.Include(f)
		wait := forever
		for _, dueIn := range f.DueIn {
			wait = min(wait, dueIn)
		}
		if f.HasNew || !t.gates.hasPauses(f.Pauses) {
			wait = 0
		}
		// If the loop is busy, it claims soon anyway, and most events that the scan has seen were only on their way.
		if at := time.Now().Add(wait); at.Before(w.pollAt) && !t.now.Before(w.busyUntil) {
			if w.pollAt = at; wait <= 0 && w.reason == "" {
				w.reason = ReasonScan
			}
		}
	}
	for _, group := range found.groups {
		if found.cause != scanner.ForKey {
			t.gates.add(gateID{found.cause, group.Name}, group.Sequence)
		} else if group.Sequence > 0 {
			t.keys.toSearch[group.Name] = struct{}{}
		}
	}
	if found.isLast {
		w.isScanning, w.nextFullScanAt = false, time.Now().Add(found.pause)
	}
	return nil
}
