package dispatcher

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// docs/ownership.md explains these times.
const (
	// ownerTimeout is how long a busy owner may write no heartbeat before a standby replaces it.
	ownerTimeout = 2 * time.Second
	// heartbeatInterval is the time between two heartbeats of a busy owner, and between two looks of a standby that expects one.
	heartbeatInterval = ownerTimeout / 4
	// failureTimeout is how long the claims, marks or scans of an owner may fail before a standby replaces it.
	failureTimeout = 30 * time.Second
)

// heartbeat is what the loop tells the goroutine that writes the heartbeats of a term. No other goroutine writes one during the term.
type heartbeat struct {
	isBusy atomic.Bool
	// mustStay is true while an event is in flight that has had several takeovers. Further ones would make it DEAD, so the relay then keeps
	// the outbox even if it fails.
	mustStay atomic.Bool
	// soon receives a value if the next heartbeat has to come within heartbeatInterval.
	soon chan struct{}
}

// updateHeartbeat tells the heartbeat's goroutine the state of the loop.
func (t *term) updateHeartbeat() {
	t.heartbeat.mustStay.Store(t.load.alone > 0)
	// An owner whose listener is down can't hear a standby ask for a heartbeat, so it writes them unasked.
	isBusy := len(t.inFlight) > 0 || t.isBusy() || t.isListenerDown()
	if wasBusy := t.heartbeat.isBusy.Swap(isBusy); isBusy && !wasBusy {
		chans.Signal(t.heartbeat.soon)
	}
}

// writeHeartbeats writes the heartbeats of the term id, also while the loop waits for a slow statement. It returns nil when ctx is done, or
// scanner.ErrTermOver as soon as it finds the term over.
func (d *Dispatcher) writeHeartbeats(ctx context.Context, id scanner.Term, h *heartbeat) error {
	nextAt := time.Now().Add(heartbeatInterval) // the takeover has written the first one
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-h.soon:
			// Not at once, because the statement would compete with the claim, and because one heartbeat is enough for a single event.
			nextAt = earlier(nextAt, time.Now().Add(heartbeatInterval))
			continue
		case <-d.listener.RelayNotified(): // a standby asks
			d.reportAfterRelayNotification()
		case <-time.After(time.Until(nextAt)):
		}

		interval, validFor := d.planHeartbeat(h)
		nextAt = time.Now().Add(interval)
		err := d.table.Heartbeat(ctx, id, validFor)
		if errors.Is(err, scanner.ErrTermOver) {
			return err
		}
		if err != nil { // not logged, because the loop reports an outage
			nextAt = time.Now().Add(heartbeatInterval)
		}
	}
}

// planHeartbeat returns the time from a heartbeat that is written now until the next one, and the time for which it is valid.
func (d *Dispatcher) planHeartbeat(h *heartbeat) (interval, validFor time.Duration) {
	isFailing := d.outage.err() != nil
	switch {
	case isFailing && !h.mustStay.Load():
		return heartbeatInterval, d.validityWhileFailing()
	case isFailing || h.isBusy.Load():
		return heartbeatInterval, ownerTimeout
	}
	// An idle owner writes each heartbeat a heartbeatInterval after a scan, so that one connection is enough for both.
	interval = max(d.restOfInterval(time.Now().Add(-heartbeatInterval)), heartbeatInterval)
	// It is valid for a whole scan interval even if the next one comes sooner. Otherwise two heartbeats could expire at
	// the same time, and a standby would take the second for the first.
	return interval, max(d.ScanInterval(), heartbeatInterval) + ownerTimeout
}

// validityWhileFailing returns for how long the heartbeat of an owner is valid whose statements may be failing. That is ownerTimeout, but
// not beyond failureTimeout after the first failure. From then on the result is negative, and each heartbeat has expired when it is written.
// So a standby takes over, and a relay without a standby just goes on.
func (d *Dispatcher) validityWhileFailing() time.Duration {
	return min(ownerTimeout, failureTimeout-d.outage.duration())
}

// earlier returns the earlier of two times.
func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}
