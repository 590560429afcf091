package dispatcher

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/chans"
)

// firstBacklogCountDelay keeps the first count away from the work of the start.
const firstBacklogCountDelay = 10 * time.Second

// countBacklog counts the events that wait to be published, for the chart of the operations page, until ctx is done. It counts in the middle
// of each minute, so that no minute is left out. Standbys count, too, because no relay owns the outbox while RabbitMQ is away.
func (d *Dispatcher) countBacklog(ctx context.Context) {
	for wait := firstBacklogCountDelay; chans.Sleep(ctx, wait, nil); wait = time.Until(time.Now().Truncate(time.Minute).Add(90 * time.Second)) {
		if d.outage.err() != nil {
			continue
		}
		events, err := d.table.CountBacklog(ctx)
		if err != nil { // this only leaves a gap in the chart, and the other statements report the cause
			d.opts.Logger.Debug("backlog not counted", "error", err)
		} else if events > 0 {
			d.stats.AddBacklog(events)
			chans.Signal(d.reportNow)
		}
	}
}
