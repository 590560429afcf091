package dispatcher

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// countBacklogAfterScan counts the backlog once in each minute of the clock, unless the scan has shown that there is none. The count is a
// part of the scan, so the limits of scans apply to it, and an idle outbox costs no statement.
func (w *scanWorker) countBacklogAfterScan(ctx context.Context, args *scanner.CommonArgs, found *scanner.ScanResult) {
	minute := time.Now().Truncate(time.Minute)
	mayHaveMissedRetries := args.LookAhead < forever // the scan of a busy owner sees only the retries that are due soon
	if !minute.Equal(w.countedMinute) && (mayHaveMissedRetries || hasBacklog(found)) {
		w.countedMinute = minute
		w.countBacklog(ctx)
	}
}

// hasBacklog reports whether a scan has seen an event that is due or waits for a retry. DEAD events do not count.
func hasBacklog(found *scanner.ScanResult) bool {
	for lane, dueIn := range found.DueIn {
		if dueIn <= 0 || lane == scanner.ForTime {
			return true
		}
	}
	return found.HasNew || slices.ContainsFunc(found.Parked, func(cause scanner.WaitsFor) bool { return cause != scanner.ForOperator })
}

// countBacklogWithoutBroker counts the backlog once a minute until ctx is done, because no relay scans while RabbitMQ is away. After a slow
// count it pauses like a scan. The first count comes at a random time, so that many outboxes do not count at the same moment.
func (d *Dispatcher) countBacklogWithoutBroker(ctx context.Context) {
	for wait := rand.N(time.Minute); chans.Sleep(ctx, wait, nil); {
		began := time.Now()
		if d.countBacklog(ctx) {
			d.outage.end() // no claim would end it
		}
		wait = max(time.Minute, min(scanPauseFactor*time.Since(began), maxScanPause))
	}
}

// countBacklog counts the events that wait to be published, for the chart of the operations page. It reports
// whether the statement has succeeded.
func (d *Dispatcher) countBacklog(ctx context.Context) (ok bool) {
	events, err := d.table.CountBacklog(ctx)
	if err != nil { // this only leaves a gap in the chart, and the other statements report the cause
		d.opts.Logger.Debug("backlog not counted", "error", err)
	} else if events > 0 {
		d.stats.AddBacklog(events)
		chans.Signal(d.reportNow)
	}
	return err == nil
}
