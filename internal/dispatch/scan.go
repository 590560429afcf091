package dispatch

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/periodic"
)

// needsFullScan reports whether the next poll has to search from the start. A full scan can take seconds beside an old snapshot or an
// uncommitted backfill. So while events flow, needsFullScan leaves it to scanJob.
func (d *dispatcher) needsFullScan(now time.Time) bool {
	if !d.schedule.fullScanDue(now) {
		return false
	}
	if now.Sub(d.claimedAt) >= min(d.schedule.scanInterval/2, time.Second) {
		return true
	}
	signal(d.scanNow)
	d.schedule.recordFullScan(now, 0)
	return false
}

// scanJob returns the job that runs full scans beside the dispatcher, within the same share of the time.
func (r *Relay) scanJob() periodic.Job {
	return periodic.Job{Run: func(ctx context.Context) time.Duration {
		select { // not Job.Wake, which would end the pause after a slow scan
		case <-ctx.Done():
			return 0
		case <-r.scanNow:
		}
		ctx, cancel := context.WithTimeout(ctx, maxFullScanInterval)
		defer cancel()
		began := time.Now()
		mayResume, err := r.table.Outbox.Scan(ctx)
		if err != nil {
			r.opts.Logger.Debug("full scan failed", "error", err)
			return min(10*time.Since(began), maxFullScanInterval)
		}
		signal(r.scanEnded)
		if mayResume {
			signal(r.mayResume)
		}
		return min(fullScanIntervalFactor*time.Since(began), maxFullScanInterval)
	}}
}
