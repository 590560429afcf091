package dispatcher

import (
	"slices"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestFullWindowStopsClaims(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	confirm := o.broker.delayType(t.Context(), "slow")
	o.insert(1000, "slow")
	o.insert(10, "slow", "bulk", "true")
	r := o.start()
	o.awaitSent(200, "slow")
	r.awaitIdle(t)
	if n := o.count("status = 'PUBLISHING'"); n != 200 || value(r.opts.Metrics.InFlight) != 200 {
		t.Errorf("%d events are in flight, and the metric says %v; want 200", n, value(r.opts.Metrics.InFlight))
	}
	confirm()
	o.awaitFinished()
}

func TestCrowdsStayWithinTheirShare(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		events  int
		columns []string
	}{
		"bulk":      {2000, []string{"bulk", "true"}},
		"resumed":   {2000, []string{"waits_for", "'resume'", "waits_on", "'crowd'"}},
		"scheduled": {20_000, []string{"available_at", "clock_timestamp() + interval '3 s'", "ordering_key", "n"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			confirm := o.broker.delayType(t.Context(), "crowd")
			o.insert(c.events, "crowd", c.columns...)
			r := o.start(func(s *settings) { s.BatchSize = 250 })
			o.awaitSent(200, "crowd")
			o.insert(1000, "live")
			o.await(1000, "status = 'PUBLISHED'")
			r.awaitIdle(t)
			if n := len(o.broker.sequences("crowd")); n != 200 {
				t.Errorf("%d events of the crowd are in flight, want a fifth of 1000", n)
			}
			confirm()
			o.awaitFinished()
		})
	}
}

// The broker is faster than the claims, so the loop never has to wait.
func TestWaitingEventsGetATurnDuringABacklog(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.insert(20, "bulk", "bulk", "true")
	o.insert(20, "retry", "waits_for", "'time'")
	o.insert(20, "resumed", "waits_for", "'resume'", "waits_on", "'resumed'")
	o.insert(20, "held", "waits_for", "'key'", "waits_on", "n", "ordering_key", "n", "holds_key", "true")
	o.insert(5000, "live")
	o.broker.onSend = func(e *event.Event) {
		if e.Sequence%50 == 0 {
			time.Sleep(10 * time.Millisecond)
		}
	}
	o.start()
	o.awaitFinished()
	sent := o.broker.sequences("")
	for _, eventType := range []string{"bulk", "retry", "resumed", "held"} {
		if at := slices.Index(sent, slices.Max(o.broker.sequences(eventType))); at > 4500 {
			t.Errorf("the last %s event was message %d of %d", eventType, at+1, len(sent))
		}
	}
}

func TestOutboxesShareTheBudget(t *testing.T) {
	t.Parallel()
	const limit, size = 1 << 20, 100_000
	budget := NewBudget(limit)
	share := func(s *settings) { s.Budget = budget }
	stuck, healthy := newOutbox(t), newOutbox(t)
	confirm := stuck.broker.delayType(t.Context(), "large")
	for _, o := range []*outbox{stuck, healthy} {
		o.insert(50, "large", "headers", "jsonb_build_object('padding', repeat('x', 100000))")
	}
	first := stuck.start(share)
	stuck.awaitSent(limit/size, "large")
	first.awaitIdle(t)
	if n := len(stuck.broker.sequences("")); n > limit/size+1 {
		t.Errorf("%d events of %d bytes are in flight with a budget of %d", n, size, limit)
	}
	second := healthy.start(share)
	healthy.awaitFinished()
	confirm()
	stuck.awaitFinished()
	first.stop()
	second.stop()
	if budget.free() != limit {
		t.Errorf("%d of %d bytes are free in the end", budget.free(), limit)
	}
}
