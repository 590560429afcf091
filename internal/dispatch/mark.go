package dispatch

import (
	"context"
	"log/slog"
	"strconv"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/failpoint"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// markSize limits the statements that write outcomes: once a statement has this many events, no further batch is added to it.
const markSize = 2000

// awaitConfirms calls await, which waits until the outcomes of all events in a batch are known, and then sends the batch to d.confirmed.
// Each batch has a separate goroutine for this, so that a slow queue delays only the batches with events for it.
func (d *dispatcher) awaitConfirms(ctx context.Context, b *batch, await Await) {
	b.outcomes, b.confirmedAt = await(ctx), time.Now()
	failpoint.Here("confirmed", b.claim.Events...)
	d.opts.Metrics.ConfirmSeconds.Observe(b.confirmedAt.Sub(b.sentAt).Seconds())
	d.confirmed <- b
}

// mark receives batches from the channel confirmed until it is closed, and writes the outcomes of their events to the table. It
// combines all batches that are ready into one statement, so that a slow database gets fewer and larger statements. It returns the number
// of events whose outcome could not be written before ctx ended.
func (r *Relay) mark(ctx context.Context, confirmed <-chan *batch) (unmarked int) {
	markRetry := r.newRetry("marking")
	for b := range confirmed {
		batches := []*batch{b}
		events := len(b.claim.Events)
		for more := true; more && events < markSize; {
			select {
			case next, ok := <-confirmed:
				if more = ok; ok {
					batches = append(batches, next)
					events += len(next.claim.Events)
				}
			default:
				more = false
			}
		}
		if !r.markBatches(ctx, batches, markRetry) {
			unmarked += events
		}
		for _, b := range batches {
			r.window.remove(b)
			if _, hasRoom := r.window.roomInLane(b.lane); hasRoom && b.lane != scanner.ClaimLane {
				r.requestPoll()
			}
		}
		r.window.updateGauge(r.opts.Metrics.InFlight)
	}
	return unmarked
}

// markBatches writes the outcomes of batches to the table, and retries until that succeeds. It returns false if ctx ended first.
func (r *Relay) markBatches(ctx context.Context, batches []*batch, markRetry *operationRetry) bool {
	var marks []event.Mark
	retryNeeded := false // whether some of the events have to be sent again
	for _, b := range batches {
		for i := range b.claim.Events {
			s := r.opts.Policy.mark(b.claim.ID, &b.claim.Events[i], b.outcomes[i])
			s.PollReason = string(b.reason)
			// An event that waits long for its destination needs no poll now, because a scan comes before it is due.
			retryNeeded = retryNeeded || s.Status == event.Failed || s.Status == event.Pending && s.Delay <= r.ScanInterval()
			marks = append(marks, s)
		}
	}
	for {
		unmarked, err := r.table.Outbox.Mark(ctx, marks)
		if err == nil {
			failpoint.Here("marked")
			markRetry.recordSuccess()
			r.recordMarked(batches, marks, excludeUnmarked(marks, unmarked))
			break
		}
		if !markRetry.waitAfterFailure(ctx, err) {
			r.opts.Logger.Error("outcomes not saved within the shutdown grace: the events are sent again after a takeover",
				"events", len(marks), "error", err)
			return false
		}
	}
	if retryNeeded {
		r.requestPoll()
		r.notifyOtherRelays(ctx) // because this relay may stop before the events are due
	}
	return true
}

// requestPoll makes the dispatcher poll the table at once, or after the current poll if there is one.
func (r *Relay) requestPoll() {
	signal(r.pollNow)
}

// recordMarked updates the metrics, the traces and the log after the outcomes of batches were written to the table. lost is the number of
// events whose outcome was not written, because another relay had taken them over.
func (r *Relay) recordMarked(batches []*batch, marks []event.Mark, lost int) {
	m := r.opts.Metrics
	if lost > 0 {
		m.LeaseLost.Add(float64(lost))
		r.opts.Logger.Warn("lease lost: another relay has taken these events and may have sent them too",
			"events", lost, "claim_id", batches[0].claim.ID)
	}
	i, handedBack := 0, 0
	for _, b := range batches {
		r.logLate(b, marks[i:])
		r.finished.addKeysOf(b.claim.Events)
		lagMetric := m.DeliveryLag.WithLabelValues(string(b.reason))
		lags := make([]time.Duration, 0, len(b.claim.Events)) // of the published events
		for j := range b.claim.Events {
			e, o, s := &b.claim.Events[j], b.outcomes[j], &marks[i]
			i++
			traceID := ""
			if r.opts.Trace != nil {
				traceID = r.opts.Trace(event.Attempt{Event: e, PollReason: string(b.reason), Outcome: o, Status: s.Status, EndedAt: b.confirmedAt})
			}
			switch s.Status {
			case event.Published:
				m.Published.Inc()
				lag := e.LagAt(b.confirmedAt)
				observeLag(lagMetric, lag, traceID)
				lags = append(lags, lag)
			case event.Pending:
				if o.RetryAfter == 0 { // if it is set, the publisher has already logged why the event has to wait
					handedBack++
				}
				m.PublishFailures.WithLabelValues(o.Verdict.String()).Inc()
			case event.Failed:
				m.PublishFailures.WithLabelValues(o.Verdict.String()).Inc()
				r.logFailure(slog.LevelWarn, "event failed, will be retried", e, b, o, "retry_in", s.Delay.Round(time.Millisecond))
			case event.Dead:
				m.PublishFailures.WithLabelValues(o.Verdict.String()).Inc()
				m.Dead.WithLabelValues(o.Verdict.String()).Inc()
				r.logFailure(slog.LevelError, "event is DEAD, will not be retried", e, b, o)
			}
		}
		r.stats.AddPublished(string(b.reason), b.reason == ReasonNotify, lags)
		r.opts.Logger.Debug("marked", "claim_id", b.claim.ID, "events", len(b.claim.Events), "wake", b.reason)
	}
	if handedBack > 0 {
		r.eventLog.CountEvents(slog.LevelInfo, "events handed back, no attempt spent", "", handedBack)
	}
	r.eventLog.Flush()
}

// logFailure logs an event that RabbitMQ did not accept. more contains further log keys and values.
func (r *Relay) logFailure(level slog.Level, message string, e *event.Event, b *batch, o event.Outcome, more ...any) {
	cause := o.Reason
	if o.Verdict == event.ClosedChannel { // the reason names the exchange, and there may be thousands of wrong names
		cause = strconv.Itoa(o.Code)
	}
	r.eventLog.CountEvents(level, message, cause, 1, append([]any{
		"event_id", e.ID, "event_type", e.Type, "aggregate_id", e.AggregateID, "attempt", e.Attempt,
		"wake", b.reason, "lag", e.LagAt(b.confirmedAt).Round(time.Microsecond), "claim_id", b.claim.ID,
		"outcome", o.Verdict.String(), "error", o.Reason,
	}, more...)...)
}

// logLate logs how many events of a batch were published late, and describes the one that waited longest until it was claimed.
func (r *Relay) logLate(b *batch, marks []event.Mark) {
	late := 0
	var slowest *event.Event
	for i := range b.claim.Events {
		e := &b.claim.Events[i]
		if marks[i].Status != event.Published || b.delay(e) < event.LateThreshold {
			continue
		}
		late++
		if slowest == nil || e.LagAtClaim > slowest.LagAtClaim {
			slowest = e
		}
	}
	if late == 0 {
		return
	}
	before, after := slowest.LagAtClaim.Round(time.Millisecond), b.confirmedAt.Sub(slowest.ClaimedAt).Round(time.Millisecond)
	cause := string(b.reason)
	switch {
	case after > before:
		cause = "confirm"
	case slowest.Held:
		cause = "order"
	case b.reason == ReasonBacklog:
		cause = "behind a backlog; if that is a backfill, insert its events with bulk = true"
	}
	r.eventLog.CountEvents(slog.LevelInfo, "events were late", cause, late,
		"event_id", slowest.ID, "event_type", slowest.Type, "aggregate_id", slowest.AggregateID, "attempt", slowest.Attempt,
		"wake", b.reason, "lag", before+after, "before_claim", before, "after_claim", after, "claim_id", b.claim.ID, "cause", cause)
}

// delay returns how long the event waited for a relay and for RabbitMQ. A relay that is notified or polls claims an event as soon as its
// transaction has committed. So the time before that claim was spent in the transaction, and does not count. Nor does it count for bulk
// events, which are meant to wait.
func (b *batch) delay(e *event.Event) time.Duration {
	if b.reason == ReasonNotify || b.reason == ReasonPoll || b.reason == ReasonBulk {
		return b.confirmedAt.Sub(e.ClaimedAt)
	}
	return e.LagAt(b.confirmedAt)
}
