package dispatch

import (
	"context"
	"math"
	"time"
)

// never is the wait of a job that runs only when it is woken.
const never = time.Duration(math.MaxInt64)

// resumeEvents makes the events due whose pause has ended. After each step it waits for twice as long as the step took, to leave the
// database time for live events.
func (r *Relay) resumeEvents(ctx context.Context) time.Duration {
	for {
		began := time.Now()
		resumed, more, err := r.table.Outbox.ResumeEvents(ctx)
		if resumed > 0 {
			r.requestPoll()
		}
		if err != nil {
			r.opts.Logger.Debug("events whose pause has ended not made due", "error", err)
			return time.Second
		}
		if !more {
			return never
		}
		select {
		case <-time.After(2 * time.Since(began)):
		case <-ctx.Done():
			return never
		}
	}
}
