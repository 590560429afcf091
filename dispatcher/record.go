package dispatcher

import (
	"cmp"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// recordLostClaim counts and logs an event that was not marked, because it no longer belonged to its claim. err says why.
func (t *term) recordLostClaim(f *flight, err error) {
	t.opts.Metrics.ClaimsLost.Inc()
	t.eventLog.CountEvents(slog.LevelWarn, "claims lost: the outcomes of these events were not saved", throttle.Cause{Detail: err.Error()}, 1,
		"error", err, "event_id", f.ID)
}

// record updates the metrics, the traces and the log after events were marked.
func (t *term) record(marked []*flight) {
	t.opts.Metrics.InFlight.Set(float64(len(t.inFlight)))
	byReason := map[Reason][]*flight{}
	for _, f := range marked {
		if f.mark.Status == event.Published || f.mark.Outcome != "" { // the others only have to wait
			byReason[f.reason] = append(byReason[f.reason], f)
		}
	}
	for reason, flights := range byReason {
		t.recordAttempts(reason, flights)
	}
	if len(marked) > 0 {
		t.opts.Logger.Debug("marked", "events", len(marked))
	}
}

// recordAttempts records the attempts of events that were claimed for the same reason.
func (t *term) recordAttempts(reason Reason, flights []*flight) {
	m := t.opts.Metrics
	lagMetric := m.DeliveryLag.WithLabelValues(string(reason))
	var lags []time.Duration // of the published events
	var late []*flight
	for _, f := range flights {
		traceID := ""
		if t.opts.Trace != nil && f.mark.Outcome != takenOver {
			traceID = t.opts.Trace(event.Attempt{Event: &f.Event, PollReason: string(reason), Outcome: f.outcome, Status: f.mark.Status, EndedAt: f.outcomeAt})
		}
		t.followUnconfirmed(f)
		if f.mark.Status != event.Published {
			t.recordFailure(f)
			continue
		}
		if f.Attempt > 1 || f.WaitedFor == scanner.ForDestination {
			t.eventLog.Resolve(subjectOf(f), "retries of this event type succeed now", "event_type", f.Type)
		}
		lags = append(lags, f.LagAt(f.outcomeAt))
		observeLag(lagMetric, f.LagAt(f.outcomeAt), traceID)
		if f.delay() >= event.LateThreshold {
			late = append(late, f)
		}
	}
	m.EventsClaimed.WithLabelValues(string(reason)).Add(float64(len(flights)))
	m.Published.Add(float64(len(lags)))
	t.stats.AddPublished(string(reason), lags)
	if late != nil {
		t.logLate(len(late), slices.MaxFunc(late, func(a, b *flight) int { return cmp.Compare(a.delay(), b.delay()) }))
	}
}

// subjectOf returns the subject of an event's problems in the log. They are over when a retry of its type succeeds.
func subjectOf(f *flight) string { return "type " + f.Type }

// recordFailure counts and logs an attempt that has failed.
func (t *term) recordFailure(f *flight) {
	mark, cause := &f.mark, throttle.Cause{Detail: f.mark.Error, Subject: subjectOf(f)}
	if mark.WaitsFor == scanner.ForDestination {
		cause.Detail = f.Type
	} else if f.outcome.Verdict == event.ClosedChannel { // the error names the exchange, and there may be thousands of wrong names
		cause.Detail = strconv.Itoa(mark.Code)
	}
	if mark.Status != event.Pending || mark.WaitsFor == scanner.ForDestination { // the others were only handed back
		t.stats.AddFailure()
	}
	if mark.Outcome != takenOver {
		t.opts.Metrics.PublishFailures.WithLabelValues(mark.Outcome).Inc()
	}
	switch {
	case mark.Status == event.Dead:
		t.opts.Metrics.Dead.WithLabelValues(mark.Outcome).Inc()
		t.eventLog.CountEvents(slog.LevelError, "event is DEAD, will not be retried", throttle.Cause{Detail: cause.Detail}, 1,
			"event_type", f.Type, "error", mark.Error, "event_id", f.ID, "aggregate_id", f.AggregateID, "ordering_key", f.OrderingKey,
			"attempt", f.Attempt, "outcome", mark.Outcome, "claim_id", mark.ClaimID)
	case mark.Status == event.Failed:
		t.logFailure(slog.LevelWarn, "event failed, will be retried", cause, f, "retry_in", mark.Delay.Round(time.Millisecond))
	case f.outcome.TimedOut:
		t.logFailure(slog.LevelWarn, "a queue gives no confirms: events of this type wait, one is tried at a time", cause, f)
	case mark.WaitsFor == scanner.ForDestination:
		t.logFailure(slog.LevelWarn, "a queue rejects messages: its events wait, no attempt is spent, one is tried at a time", cause, f)
	default:
		t.logFailure(slog.LevelInfo, "events handed back, no attempt spent", throttle.Cause{}, f)
	}
}

// logFailure logs an event that was not published, and will be tried again. more contains further log keys and values.
func (t *term) logFailure(level slog.Level, message string, cause throttle.Cause, f *flight, more ...any) {
	t.eventLog.CountFailure(level, message, cause, append([]any{
		"event_type", f.Type, "error", f.mark.Error, "event_id", f.ID, "aggregate_id", f.AggregateID, "ordering_key", f.OrderingKey,
		"attempt", f.Attempt, "outcome", f.mark.Outcome, "claim_id", f.mark.ClaimID,
	}, more...)...)
}

// delay returns how long a published event has waited for the relay and for RabbitMQ. A relay that is notified or polls claims an event as
// soon as its transaction has committed. So the time before that claim was spent in the transaction, and does not count. Nor does it count
// for bulk events.
func (f *flight) delay() time.Duration {
	if f.reason == ReasonNotify || f.reason == ReasonPoll || f.reason == ReasonBulk {
		return f.outcomeAt.Sub(f.ClaimedAt)
	}
	return f.LagAt(f.outcomeAt)
}

// logLate logs a number of events that were published late, and describes the latest, f.
func (t *term) logLate(events int, f *flight) {
	before, after := f.LagAtClaim.Round(time.Millisecond), f.outcomeAt.Sub(f.ClaimedAt).Round(time.Millisecond)
	cause := string(f.reason)
	switch {
	case after > before:
		cause = "confirm"
	case f.Held:
		cause = "order"
	}
	t.eventLog.CountEvents(slog.LevelInfo, "events were late", throttle.Cause{Detail: cause}, events,
		"lag", before+after, "cause", cause, "event_type", f.Type, "event_id", f.ID, "wake", f.reason, "before_claim", before, "after_claim", after)
}
