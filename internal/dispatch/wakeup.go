package dispatch

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/scanner"
)

// Reason is why the relay polled the table for events.
type Reason string

// The reasons for a poll.
const (
	ReasonStart     Reason = "start"     // the relay has just started
	ReasonNotify    Reason = "notify"    // the listener woke the relay
	ReasonScan      Reason = "scan"      // the scan interval was over, or the relay has --wake=none
	ReasonDue       Reason = "due"       // a retry or a scheduled event was due
	ReasonReconnect Reason = "reconnect" // the connection to PostgreSQL or RabbitMQ was lost, and works again
	ReasonPoll      Reason = "poll"      // the listener was not connected, so the relay polled
	ReasonBacklog   Reason = "backlog"   // the last poll could not claim all events, because there were too many or too many were in flight
	ReasonBulk      Reason = "bulk"      // there was room for bulk events, or for those of a large redelivery or an ended pause
)

// reasons contains each Reason, for the label values of the metrics.
var reasons = [...]Reason{ReasonStart, ReasonNotify, ReasonScan, ReasonDue, ReasonReconnect, ReasonPoll, ReasonBacklog, ReasonBulk}

// wakeUp describes why the dispatcher polls the table.
type wakeUp struct {
	reason Reason
	slept  bool // whether the relay slept before the poll, so that the listener had to wake it for each new event
}

// isScanAfterSleep reports whether the relay slept until the scan interval was over, without a notification. If the poll finds events,
// their notifications were lost or are late.
func (w wakeUp) isScanAfterSleep() bool { return w.slept && w.reason == ReasonScan }

// awaitWakeUp waits until there is a reason to poll the table again, and returns it. claim is the result of the last poll, and last is
// the reason for that poll. If ctx is done, awaitWakeUp returns at once.
func (d *dispatcher) awaitWakeUp(ctx context.Context, last wakeUp, claim scanner.Claim) wakeUp {
	if interval := d.ScanInterval(); interval != d.schedule.scanInterval {
		d.schedule.setScanInterval(interval, time.Now())
	}
	sameReason := wakeUp{reason: last.reason} // the next poll only continues the last one
	wait, sleep := d.schedule.nextWait(time.Now(), claim)
	if wait == 0 {
		if claim.More {
			return wakeUp{reason: ReasonBacklog}
		}
		return sameReason
	}
	if len(d.listener.Notified()) > 0 { // news has come during the last poll
		sleep = false
		time.Sleep(time.Until(d.schedule.polledAt.Add(pollInterval)))
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return sameReason
		case <-d.listener.Notified():
			d.unnotified, d.graceEnded = 0, nil // notifications are late, but not lost
			return d.recordWakeUp(ReasonNotify, sleep)
		case <-d.listener.ConnectionChanged():
			if d.checkListener(); d.schedule.listenerDown {
				return wakeUp{reason: ReasonPoll}
			}
			return d.recordWakeUp(ReasonReconnect, sleep)
		case <-d.pollNow:
			return d.recordWakeUp(ReasonDue, sleep)
		case <-d.scanEnded:
			if sleep && d.schedule.followUpAt.IsZero() { // otherwise a poll follows soon, and claims the events that the scan has found
				return wakeUp{reason: ReasonScan, slept: true}
			}
		case <-d.graceEnded:
			d.reportMissed(d.unnotified)
			d.unnotified, d.graceEnded = 0, nil
		case <-timer.C:
			return d.wakeUpAfterWait(sleep)
		}
	}
}

// wakeUpAfterWait returns the reason for a poll that follows because the wait is over, and not because of a notification. slept reports
// whether the relay slept.
func (d *dispatcher) wakeUpAfterWait(slept bool) wakeUp {
	_, neverNotified := d.listener.(noListener)
	switch {
	case !slept && !neverNotified:
		return wakeUp{reason: ReasonPoll}
	case d.schedule.hasDueEvents(time.Now()):
		return d.recordWakeUp(ReasonDue, slept)
	case !d.schedule.followUpAt.IsZero() && !neverNotified:
		return wakeUp{reason: ReasonNotify}
	default:
		return d.recordWakeUp(ReasonScan, slept)
	}
}

// recordWakeUp counts a wake-up in the metrics and returns it. It also resets the back-off, because more events may follow soon. After a
// regular scan it does not, because this scan is no sign of events.
func (d *dispatcher) recordWakeUp(reason Reason, slept bool) wakeUp {
	if reason != ReasonScan {
		d.schedule.resetBackoff()
	}
	d.opts.Metrics.Wakeups.WithLabelValues(string(reason)).Inc()
	return wakeUp{reason: reason, slept: slept}
}

// checkListener checks whether the listener is connected, because the relay polls more often while it is not. It logs when the time between
// polls changes.
func (d *dispatcher) checkListener() {
	_, isConnected := d.listener.RoundTrip()
	wasDown := d.schedule.listenerDown
	d.schedule.listenerDown = !isConnected
	interval, scanInterval := d.schedule.waitWithoutListener(), d.schedule.scanInterval
	switch {
	case interval == scanInterval: // the scan interval is so short that the relay need not poll more often
	case !isConnected && !wasDown:
		d.opts.Logger.Info("polling more often while the listener is down", "every", interval, "scan_interval", scanInterval)
	case isConnected && wasDown:
		d.opts.Logger.Info("the listener works again: polling at the scan interval", "scan_interval", scanInterval)
	}
}
