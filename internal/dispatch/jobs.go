package dispatch

import (
	"context"
	"log/slog"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
)

// jobs returns the periodic jobs that end as soon as the relay begins to stop.
func (r *Relay) jobs() []periodic.Job {
	return []periodic.Job{
		r.scanJob(),
		r.sweepJob(),
		periodic.EachSecond(r.retryRefused),
		periodic.EachSecond(func(context.Context) { r.eventLog.Flush(); r.window.shrink() }),
		{Delay: never, Wake: r.mayResume, Run: r.resumeEvents},
		r.pruneJob(),
		r.pruneBookmarksJob(),
		r.reportJob(),
		r.idleJob(),
	}
}

// leaseJobs returns the periodic jobs that run until the last event is marked. takeoverJob is one of them, because its statement also
// replaces lost sessions, without which other relays would take this one for dead.
func (r *Relay) leaseJobs() []periodic.Job { return []periodic.Job{r.renewJob(), r.takeoverJob()} }

// pruneJob returns the job that deletes old events.
func (r *Relay) pruneJob() periodic.Job {
	refusalLog := throttle.Throttle{Interval: time.Hour}
	more := false
	return periodic.Job{Delay: time.Second, Gate: &r.gates.Shared, HasWork: func() bool { return more }, Run: func(ctx context.Context) time.Duration {
		pruned, wait, err := r.table.Prune(ctx)
		more = pruned.More
		if err != nil && ctx.Err() == nil {
			level := slog.LevelWarn
			if r.outage.err() != nil { // the cause is already in the log
				level = slog.LevelDebug
			}
			r.opts.Logger.Log(ctx, level, "published events not pruned", "error", err)
		}
		if pruned.Deleted > 0 {
			r.opts.Logger.Debug("pruned", "events", pruned.Deleted)
		}
		if pruned.Refused > 0 && refusalLog.Allow() {
			r.opts.Logger.Warn("the database refuses to delete events that are older than the retention: the others were pruned",
				"event_id", pruned.RefusedID, "error", pruned.RefusalError, "events", pruned.Refused)
		}
		return wait
	}}
}

// pruneBookmarksJob returns the job that deletes the bookmarks of ordering keys that are no longer busy.
func (r *Relay) pruneBookmarksJob() periodic.Job {
	return periodic.Job{Delay: time.Minute, Gate: &r.gates.Shared, Run: func(ctx context.Context) time.Duration {
		if err := r.table.Held.PruneBookmarks(ctx); err != nil {
			r.opts.Logger.Debug("bookmarks of ordering keys not pruned", "error", err)
		}
		return time.Hour
	}}
}
