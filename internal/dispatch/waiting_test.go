package dispatch

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// unreliableOutbox fails the first three calls of RetryWaiting.
type unreliableOutbox struct {
	fakes
	calls int
}

func (o *unreliableOutbox) RetryWaiting(context.Context, event.WaitingFilter) (int, error) {
	if o.calls++; o.calls <= 3 {
		return 0, errors.New("the database is down")
	}
	return 0, nil
}

func TestLastRequestForWaitingEventsSurvivesAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, outbox, requests := &Relay{}, &unreliableOutbox{}, make(chan event.WaitingFilter, 1)
		r.table.Outbox, r.opts.RetryRequests, r.opts.Logger = outbox, requests, slog.New(slog.DiscardHandler)
		requests <- event.WaitingFilter{Destination: "x/y"}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if r.retryWaiting(ctx); outbox.calls != 4 {
			t.Errorf("%d calls, want three failures and one success", outbox.calls)
		}
	})
}
