package dispatcher

import (
	"context"
	"log/slog"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// A full scan is slow beside an old snapshot, or if very many keys have held events. So the pause after it is scanPauseFactor times as long
// as the scan, but at most maxScanPause.
const (
	scanPauseFactor = 100
	maxScanPause    = 5 * time.Minute
)

// scanPart is a part of the result of a full scan.
type scanPart struct {
	indexes *scanner.ScanResult // only in the first part
	cause   scanner.WaitsFor    // what the groups wait for
	groups  []scanner.Parked

	isLast bool
	pause  time.Duration // until the next full scan; only in the last part
	err    error
}

// scanOnRequest runs a full scan for each request, beside the loop, and sends it the results. It returns when ctx is done.
func (d *Dispatcher) scanOnRequest(ctx context.Context, requests <-chan scanner.CommonArgs, scanParts chan<- scanPart) {
	send := func(f scanPart) {
		select {
		case scanParts <- f:
		case <-ctx.Done():
		}
	}
	for {
		select {
		case <-ctx.Done():
			return
		case v := <-requests:
			began := time.Now()
			err := d.scan(ctx, &v, send)
			send(scanPart{isLast: true, pause: min(scanPauseFactor*time.Since(began), maxScanPause), err: err})
		}
	}
}

func (d *Dispatcher) scan(ctx context.Context, v *scanner.CommonArgs, send func(scanPart)) error {
	found, err := d.table.Scan(ctx, v)
	if err != nil {
		return err
	}
	send(scanPart{indexes: found})
	for _, cause := range found.Parked {
		for after, more := "", true; more; {
			var groups []scanner.Parked
			if groups, more, err = d.table.FindParked(ctx, cause, after); err != nil {
				return err
			}
			if len(groups) > 0 {
				after = groups[len(groups)-1].Name
				send(scanPart{cause: cause, groups: groups})
			}
		}
	}
	return nil
}

// showLife gives a sign of life each time that timer fires, until ctx is done. So the relay keeps the outbox while its loop waits for a
// slow statement or for RabbitMQ.
func (d *Dispatcher) showLife(ctx context.Context, id scanner.Term, timer *time.Timer) {
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			timer.Reset(heartbeatInterval)
			_ = d.table.Heartbeat(ctx, id, ownerTimeout) // the loop reports an outage
		}
	}
}

// prune deletes old events until ctx is done.
func (d *Dispatcher) prune(ctx context.Context) {
	refusalLog := throttle.Throttle{Interval: time.Hour}
	for wait := time.Second; chans.Sleep(ctx, wait, nil); {
		var pruned scanner.PruneResult
		var err error
		if pruned, wait, err = d.table.Prune(ctx); err != nil && ctx.Err() == nil {
			level := slog.LevelWarn
			if d.outage.err() != nil { // the cause is already in the log
				level = slog.LevelDebug
			}
			d.opts.Logger.Log(ctx, level, "published events not pruned", "error", err)
		}
		if pruned.Deleted > 0 {
			d.opts.Logger.Debug("pruned", "events", pruned.Deleted)
		}
		if pruned.Refused > 0 && refusalLog.Allow() {
			d.opts.Logger.Warn("the database refuses to delete events that are older than the retention: the others were pruned",
				"event_id", pruned.RefusedID, "error", pruned.RefusalError, "events", pruned.Refused)
		}
	}
}
