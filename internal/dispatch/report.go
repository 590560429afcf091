package dispatch

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// reportInterval is how often the relay saves a report about itself to the database, for `outbox-relay status`.
const reportInterval = time.Minute

// saveReport saves the relay's report about itself to the database. It returns the time until the next report is due. That is a minute, but
// only a few seconds just after the relay has started, because people run `outbox-relay status` then.
func (r *Relay) saveReport(ctx context.Context) (next time.Duration) {
	report := r.Report()
	next = min(max(time.Duration(report.PeriodSeconds*float64(time.Second)), time.Second), reportInterval)
	if r.outage.err() != nil {
		return next
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	err := r.maintenance.SaveReport(ctx, report)
	if err != nil && !r.reportFailed {
		r.opts.Logger.Warn("report not saved: outbox-relay status can't show how this relay finds its events", "error", err)
	}
	r.reportFailed = err != nil
	return next
}

// Report returns a report about the last 24 hours. It contains the number of published events for each reason to poll the table and for
// each minute of the last hour, and the state of the listener. Any goroutine may call it.
func (r *Relay) Report() event.Report {
	report := event.Report{Wake: "notify", AfterDead: "wait", ScanIntervalSeconds: r.ScanInterval().Seconds()}
	if r.opts.Policy.ContinueAfterDead {
		report.AfterDead = "continue"
	}
	if _, ok := r.listener.(noListener); ok {
		report.Wake = "none"
	} else {
		roundTrip, connected := r.listener.RoundTrip()
		report.ListenerConnected, report.RoundTripSeconds = connected, roundTrip.Seconds()
	}
	r.stats.AddToReport(&report)
	return report
}
