package dispatcher

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
)

// stuckLog is the state of the log lines about events that wait in the table for a person: DEAD events, those that are held behind a stuck
// event of their ordering key, and paused ones. No claim reads these events again, so the loop has no occasion to log them. The scans
// do that instead, at most once a minute, for as long as the events wait. Only the goroutine that runs the scans uses it.
type stuckLog struct {
	dead, held lastingProblem
	pauses     throttle.Throttle
}

// lastingProblem is a problem that takes a statement to measure.
type lastingProblem struct {
	// measuring limits the statements, and so the log lines. It is never reset, so a problem that comes and goes has two lines a minute at most.
	measuring throttle.Throttle
	isLogged  bool // whether the log has told of the problem, and not yet of its end
}

// end records that the problem is over. It reports whether the problem was logged, so that the caller has to log its end, too.
func (p *lastingProblem) end() (wasLogged bool) {
	wasLogged = p.isLogged
	p.isLogged = false
	return wasLogged
}

// logDead is called after each scan. hasDead is true if the scan has seen a DEAD event.
func (d *Dispatcher) logDead(ctx context.Context, hasDead bool) {
	p := &d.stuckLog.dead
	if !hasDead && p.end() {
		d.opts.Logger.Info("no event is DEAD any longer")
	}
	if !hasDead || !p.measuring.Allow() {
		return
	}
	dead, err := d.table.CountDead(ctx)
	d.logCountError(ctx, err)
	if dead != nil {
		p.isLogged = true
		d.opts.Logger.Warn("DEAD events wait for an operator", "events", dead.Events, "event_type", dead.EventType, "error", dead.LastError,
			"event_id", dead.EventID, "see", d.opts.Suggest("outbox-relay status"))
	}
}

// logHeld is called after each scan. mayBeStuck is true if the scan has seen an ordering key whose held events can't go on yet. The
// earlier event of that key may be stuck, or may just not have been sent yet. CountHeld counts only the keys with a stuck one.
func (d *Dispatcher) logHeld(ctx context.Context, mayBeStuck bool) {
	p := &d.stuckLog.held
	if mayBeStuck {
		if !p.measuring.Allow() {
			return
		}
		held, err := d.table.CountHeld(ctx)
		if err != nil {
			d.logCountError(ctx, err)
			return
		}
		if held != nil {
			p.isLogged = true
			d.opts.Logger.Warn("ordering keys are held: their events wait for an earlier one that is stuck", "keys", held.Keys, "events", held.Events,
				"ordering_key", held.OrderingKey, "waiting", held.Waiting, "held_for", event.ToDuration(held.HeldForSeconds).Round(time.Second),
				"event_id", held.EventID, "status", held.Status, "error", held.LastError,
				"see", d.opts.Suggest("outbox-relay show "+held.EventID.String()))
			return
		}
	}
	if p.end() {
		d.opts.Logger.Info("no ordering key is held by a stuck event any longer")
	}
}

// logCountError logs err unless it is nil. It does not end the term, because events can be sent without these counts.
func (d *Dispatcher) logCountError(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil {
		d.opts.Logger.Warn("DEAD or held events wait, but were not counted", "error", err, "see", d.opts.Suggest("outbox-relay status"))
	}
}

// logPauses is called after each scan, with the paused event types. It is silent in the first minute, because setPauses has logged their begin.
func (d *Dispatcher) logPauses(types []string) {
	pauses := &d.stuckLog.pauses
	if len(types) == 0 {
		pauses.Reset()
		return
	}
	_, wasPaused := pauses.Age()
	if pauses.Allow() && wasPaused {
		d.opts.Logger.Warn("events are still paused", "pauses", len(types), "event_type", cmp.Or(slices.Min(types), "all"),
			"see", d.opts.Suggest("outbox-relay status"))
	}
}
