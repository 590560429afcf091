package dispatch

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
)

const (
	// reportInterval is how often the relay saves a report about itself to the database, for `outbox-relay status`.
	reportInterval = time.Minute
	// reportTimeout is the timeout for saving a report to the database. If the statement takes longer, the connection is probably lost.
	reportTimeout = 15 * time.Second
)

// reportJob returns the job that saves the relay's report about itself to the database. It runs once a minute, but every few seconds just
// after the relay has started, because people run `outbox-relay status` then.
func (r *Relay) reportJob() periodic.Job {
	failureLog := throttle.Throttle{Interval: throttle.Once}
	return periodic.Job{Delay: time.Second, Wake: r.reportNow, Gate: &r.gates.Shared, Run: func(ctx context.Context) time.Duration {
		report := r.Report()
		wait := min(max(event.ToDuration(report.PeriodSeconds), time.Second), reportInterval)
		if r.outage.err() != nil {
			return wait
		}
		saveCtx, cancel := context.WithTimeout(ctx, reportTimeout)
		defer cancel()
		if err := r.table.SaveReport(saveCtx, report); err == nil {
			failureLog.Reset()
		} else if ctx.Err() == nil && failureLog.Allow() {
			r.opts.Logger.Warn("report not saved: outbox-relay status can't show how this relay finds its events", "error", err)
		}
		return wait
	}}
}

// requestReport makes the relay save a report at once. It does not block.
func (r *Relay) requestReport() {
	signal(r.reportNow)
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
