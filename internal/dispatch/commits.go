package dispatch

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// Transactions that notify commit one at a time. If a commit takes 4 ms, as with a synchronous standby or a network disk, all writers
// together reach 250 commits a second, which is below busyRate. So the relay also polls if it sees that commits wait for each other.
const (
	// At least minWaitingCommits have to wait in each of commitChecks checks, so that a short stall of the disk does not count.
	minWaitingCommits   = 2
	commitChecks        = 4
	commitCheckInterval = 100 * time.Millisecond
	// Reading pg_locks is slow if there are many locks. So the pause after a negative check is this multiple of its duration.
	commitCheckPauseFactor = 200
	// minPollingRate is the number of events a second below which the relay sleeps even if commits wait. Otherwise hundreds of outboxes
	// with few events would all poll.
	minPollingRate = 50
	// stayBusyFor is the time after which the relay tries to sleep again.
	stayBusyFor = time.Minute
)

// watchCommits is called with the result of each poll. It starts waitingCommitsJob if necessary, and acts on its result.
func (d *dispatcher) watchCommits(now time.Time, state scanner.DatabaseState) {
	s := &d.schedule
	if d.commitsWait.Swap(false) {
		s.busyUntil = now.Add(stayBusyFor)
		d.opts.Logger.Debug("polling, because notifications slow the writers down", "for", stayBusyFor)
	}
	_, writersNotify := d.listener.WritersNotify()
	if writersNotify && now.After(s.busyUntil) && s.averageRate >= minPollingRate && state.OpenTransactions > minWaitingCommits {
		signal(d.commitsMayWait)
	}
}

// waitingCommitsJob returns the job that checks whether commits wait for each other because they notify.
func (r *Relay) waitingCommitsJob() periodic.Job {
	checksLeft := 0
	return periodic.Job{Run: func(ctx context.Context) time.Duration {
		if checksLeft == 0 {
			select { // not Job.Wake, with which each poll would end the wait between two checks
			case <-ctx.Done():
				return 0
			case <-r.commitsMayWait:
			}
			checksLeft = commitChecks
		}
		began := time.Now()
		waiting, err := r.table.CountWaitingCommits(ctx)
		if err != nil {
			r.opts.Logger.Debug("waiting commits not counted", "error", err)
		}
		if waiting < minWaitingCommits {
			checksLeft = 0
			return min(commitCheckInterval+commitCheckPauseFactor*time.Since(began), 5*time.Second)
		}
		if checksLeft--; checksLeft == 0 {
			r.commitsWait.Store(true)
		}
		return commitCheckInterval
	}}
}
