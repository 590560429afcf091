package dispatch

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

const (
	// retryWaitingSize is the maximum number of events that one statement makes due.
	retryWaitingSize = 5000
	// retryWaitingTimeout is the timeout of a statement that makes events due.
	retryWaitingTimeout = 15 * time.Second
)

// retryWaiting makes events due that wait for a destination, whenever the publisher asks for them. It returns when ctx is done.
func (r *Relay) retryWaiting(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case filter := <-r.opts.RetryRequests:
			r.makeDue(ctx, filter)
		}
	}
}

// makeDue makes the waiting events that match filter due immediately, so that the next poll claims them.
func (r *Relay) makeDue(ctx context.Context, filter event.WaitingFilter) {
	all := filter.Limit == 0
	for more := true; more; {
		if all || filter.Limit > retryWaitingSize {
			filter.Limit = retryWaitingSize
		}
		statementCtx, cancel := context.WithTimeout(ctx, retryWaitingTimeout)
		n, err := r.table.Outbox.RetryWaiting(statementCtx, filter)
		cancel()
		if err != nil {
			r.opts.Logger.Debug("waiting events not made due", "error", err)
			return
		}
		if n > 0 {
			r.requestPoll()
		}
		more = all && n == filter.Limit
	}
}
