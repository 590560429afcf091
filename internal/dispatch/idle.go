package dispatch

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// idleAfter is the time without events and faults after which the relay is idle.
const idleAfter = 6 * time.Second

// IdleGates limit the statements of periodic jobs while the relay is idle. Then the gates are closed, and each admits one job after each
// scan. A job behind them must run only one statement if it finds no work. With the scan itself, that makes stats.StatementsPerScan.
type IdleGates struct {
	Setup  periodic.Gate // for the check of the database's set-up alone, so that it never waits for more than one scan
	Shared periodic.Gate // for all other jobs, which take turns
}

// IdleGates returns the gates for jobs that use the database.
func (r *Relay) IdleGates() *IdleGates { return &r.gates }

// recordActivity is called after each successful poll. Anything but a scan that finds nothing keeps the relay from being idle.
func (d *dispatcher) recordActivity(wake wakeUp, claim scanner.Claim, state scanner.DatabaseState) {
	if wake.reason != ReasonScan || len(claim.Events)+len(state.DueLanes) > 0 || state.LastSequence != d.lastSequence {
		d.wasActive.Store(true)
	}
	d.lastSequence = state.LastSequence
	d.gates.Setup.AdmitOne()
	d.gates.Shared.AdmitOne()
}

// idleJob returns the job that closes the gates while the relay is idle. It runs no statement.
func (r *Relay) idleJob() periodic.Job {
	activeAt, wasIdle := time.Now(), false
	return periodic.EachSecond(func(context.Context) {
		if r.wasActive.Swap(false) || !r.window.isEmpty() || !r.isHealthy() {
			activeAt = time.Now()
		}
		idle := time.Since(activeAt) >= idleAfter
		r.gates.Setup.SetOpen(!idle)
		r.gates.Shared.SetOpen(!idle)
		if idle && !wasIdle {
			// The saved report and the gauges of held events have to include the last events, however long the scan interval is.
			r.requestReport()
			signal(r.sweepNow)
		}
		wasIdle = idle
	})
}

// isHealthy reports whether the database, RabbitMQ and the listener work.
func (r *Relay) isHealthy() bool {
	select {
	case <-r.broker.Ready():
	default:
		return false
	}
	_, pollsOnly := r.listener.(noListener)
	_, listens := r.listener.RoundTrip()
	return r.outage.err() == nil && (pollsOnly || listens)
}
