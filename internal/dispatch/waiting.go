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
//
// A request for all events is repeated until it succeeds, because the publisher forgets the destination after it. Other requests go on
// meanwhile, because the cause may be a single row.
func (r *Relay) retryWaiting(ctx context.Context) {
	failed := map[event.WaitingFilter]struct{}{}
	var repeat <-chan time.Time // nil while failed is empty
	for {
		select {
		case <-ctx.Done():
			return
		case filter := <-r.opts.RetryRequests:
			if !r.makeDue(ctx, filter) && filter.Limit == 0 {
				failed[filter] = struct{}{}
			}
		case <-repeat:
			repeat = nil
			for filter := range failed { // in random order
				if !r.makeDue(ctx, filter) {
					break
				}
				delete(failed, filter)
			}
		}
		if repeat == nil && len(failed) > 0 {
			repeat = time.After(time.Second)
		}
	}
}

// makeDue makes the waiting events that match filter due immediately, so that the next poll claims them. It reports success.
func (r *Relay) makeDue(ctx context.Context, filter event.WaitingFilter) bool {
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
			return false
		}
		if n > 0 {
			r.requestPoll()
		}
		more = all && n == filter.Limit
	}
	return true
}
