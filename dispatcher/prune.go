package dispatcher

import (
	"context"
	"log/slog"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// prune deletes old events until ctx is done.
func (d *Dispatcher) prune(ctx context.Context) {
	refusalLog := throttle.Throttle{Interval: time.Hour}
	for wait := d.firstWait(); chans.Sleep(ctx, wait, nil); {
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
