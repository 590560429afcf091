package dispatcher

import (
	"context"
	"reflect"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// The relay saves its report once in reportInterval if that has changed, and otherwise once in idleReportInterval.
const (
	reportInterval     = time.Minute
	idleReportInterval = time.Hour
)

// saveReports saves the relay's report about itself, for `outbox-relay status`, until ctx is done. It does so more often just after the
// start, because people look then, and at once if the scan interval changes, or if notifications begin or cease to fail.
func (d *Dispatcher) saveReports(ctx context.Context) {
	failureLog := throttle.Throttle{Interval: throttle.Once}
	var destinationLog throttle.Throttle
	policyLog := throttle.Throttle{Interval: throttle.Once}
	var saved event.Report
	var savedAt time.Time
	for wait := d.firstWait(); chans.Sleep(ctx, wait, d.reportNow); {
		d.eventLog.Flush()
		report := d.Report()
		wait = min(max(event.ToDuration(report.PeriodSeconds), time.Second), reportInterval)
		isSame := report.Events == saved.Events && report.ListenerConnected == saved.ListenerConnected &&
			report.ScanIntervalSeconds == saved.ScanIntervalSeconds && report.MissedNotifications == saved.MissedNotifications &&
			report.NotificationsFail == saved.NotificationsFail && lastMinute(&report) == lastMinute(&saved)
		if d.hasHeardRelay.Swap(false) {
			savedAt = time.Time{}
		}
		isDue := !isSame || time.Since(savedAt) >= idleReportInterval
		isOutage := d.outage.err() != nil
		// A new problem is worth an attempt even in an outage, which may concern only the table events.
		if hasSameState(&report, &saved) && (!isDue || isOutage) {
			continue
		}
		if others, err := d.table.SaveReport(ctx, report); err == nil {
			saved = report
			savedAt = time.Now()
			failureLog.Reset()
			d.logOtherSettings(&destinationLog, &policyLog, report.Routing, others)
		} else if ctx.Err() == nil && !isOutage && failureLog.AllowError(err) {
			d.opts.Logger.Warn("report not saved: outbox-relay status can't show how this relay finds its events", "error", err)
		}
	}
}

// logOtherSettings warns of relays that would not send events as this one does. destinationLog limits the lines about
// other destinations, and policyLog those about other settings, which often differ for a while during a roll-out.
func (d *Dispatcher) logOtherSettings(destinationLog, policyLog *throttle.Throttle, own *event.Routing, others []scanner.OtherRelay) {
	for i := range others {
		differences, changesDestination := d.opts.CompareRouting(&others[i].Routing, own)
		limit := policyLog
		if changesDestination {
			limit = destinationLog
		}
		if differences != "" && limit.AllowCause(differences) {
			d.opts.Logger.Warn("another relay of this outbox has other settings",
				"error", "relay "+others[i].Instance+" has "+differences, "see", d.opts.Suggest("outbox-relay status"))
		}
	}
}

// reportAfterRelayNotification makes the relay save its report even if that has not changed, because the relay that has sent the
// notification may have just started. `outbox-relay status` takes a dead relay for replaced if another has started after its last report, so
// the report has to show that both ran together. After further notifications within a minute, the report waits for its regular time.
func (d *Dispatcher) reportAfterRelayNotification() {
	d.hasHeardRelay.Store(true)
	if d.reportForRelay.Allow() {
		d.ReportNow()
	}
}

// lastMinute returns the last minute in which the report has counted something, or the zero value.
func lastMinute(report *event.Report) event.MinuteStats {
	if len(report.History) == 0 {
		return event.MinuteStats{}
	}
	return report.History[len(report.History)-1]
}

// saveLastReport saves the counts of the last minutes when the relay stops, so that they outlast it. It also records that the relay was told
// to stop, so that `outbox-relay status` does not take it for dead. Neither is worth a long delay or a warning.
func (d *Dispatcher) saveLastReport(ctx context.Context) {
	if d.outage.err() != nil {
		return
	}
	report := d.Report()
	if report.State != nil {
		report.State.HasStopped = true
	}
	ctx, cancel := context.WithTimeout(ctx, handoverTimeout)
	defer cancel()
	if _, err := d.table.SaveReport(ctx, report); err != nil {
		d.opts.Logger.Debug("last report not saved", "error", err)
	}
}

// hasSameState reports whether two reports have the same settings and problems.
func hasSameState(a, b *event.Report) bool {
	if a.State == nil || b.State == nil {
		return a.State == b.State
	}
	return a.State.Problems == b.State.Problems && reflect.DeepEqual(a.Routing, b.Routing)
}

// Report returns a report about the last 24 hours. It contains the number of published events for each Reason and for each minute of the
// last hour, and the state of the listener.
func (d *Dispatcher) Report() event.Report {
	report := event.Report{Wake: "notify", ScanIntervalSeconds: d.ScanInterval().Seconds()}
	if d.listener == (noListener{}) {
		report.Wake = "none"
	}
	roundTrip, connected := d.listener.RoundTrip()
	report.ListenerConnected = connected
	report.RoundTripSeconds = roundTrip.Seconds()
	d.stats.AddToReport(&report)
	if d.opts.AddToReport != nil {
		d.opts.AddToReport(&report)
	}
	return report
}
