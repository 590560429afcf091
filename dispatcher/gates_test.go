package dispatcher

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func (o *outbox) awaitSent(n int, eventType string) {
	o.t.Helper()
	stacktest.Eventually(o.t, "enough events were sent", func() bool { return len(o.broker.sequences(eventType)) >= n })
}

func TestRejectedEventsAreTriedOneASecond(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.broker.answerType("full", nacked)
	o.insert(300, "full")
	began := time.Now()
	r := o.start()
	o.awaitSent(303, "full")
	o.insert(5, "other")
	o.await(5, "status = 'PUBLISHED'")
	r.stop()
	sent := o.broker.sequences("full")
	slices.Sort(sent)
	events := len(slices.Compact(slices.Clone(sent)))
	if trials := len(sent) - 300; events != 300 || trials > int(time.Since(began)/trialInterval) {
		t.Errorf("%d events were sent, with %d trials in %s", events, trials, time.Since(began))
	}
	if n := o.count("waits_for = 'destination' and status = 'PENDING' and attempts = 0"); n != 300 {
		t.Errorf("%d events wait without a spent attempt, want 300", n)
	}
	o.broker.answerType("full", acked)
	o.start() // finds the gate in the table; at one event a second it would not finish in time
	o.awaitFinished()
}

func TestEachAckAdmitsTwoMore(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.insert(100, "full", "waits_for", "'destination'", "waits_on", "'full'")
	confirms := make(chan struct{}, 100)
	o.broker.answerWith(func(context.Context, *event.Event) event.Outcome {
		select {
		case <-confirms:
		case <-t.Context().Done():
		}
		return acked
	})
	r := o.start()
	for _, step := range []struct{ confirms, sent int }{{0, 1}, {1, 3}, {2, 7}, {4, 15}} {
		for range step.confirms {
			confirms <- struct{}{}
		}
		o.awaitSent(step.sent, "full")
		r.awaitIdle(t)
		if got := len(o.broker.sequences("full")); got != step.sent {
			t.Fatalf("%d events were sent, want %d", got, step.sent)
		}
	}
}

func TestEventThatIsAlwaysRejectedDoesNotGetAllTrials(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.insert(20, "full", "waits_for", "'destination'", "waits_on", "'full'")
	o.broker.answerWith(func(_ context.Context, e *event.Event) event.Outcome {
		if e.Sequence == 1 {
			return nacked
		}
		return acked
	})
	o.start()
	o.await(19, "status = 'PUBLISHED'")
	o.broker.answerType("full", acked)
	o.awaitFinished()
}

func TestSilentGateHoldsNewEventsBack(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.broker.answerType("silent", timedOut)
	o.insert(1, "silent")
	o.start()
	o.await(1, "waits_for = 'destination'")
	sent := len(o.broker.sequences("silent"))
	confirm := o.broker.delayType(t.Context(), "silent")
	o.awaitSent(sent+1, "silent")
	o.insert(300, "silent")
	o.insert(1, "other")
	o.await(1, "status = 'PUBLISHED'")
	o.await(301, "waits_for = 'destination'")
	if n := o.count("status = 'PUBLISHING'"); n > 1 {
		t.Errorf("%d events are in flight, want one trial", n)
	}
	confirm()
	o.awaitFinished()
}

func TestRedeliveredEventsPassTheGate(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.insert(10, "full", "waits_for", "'destination'", "waits_on", "'full'")
	o.broker.answerWith(func(_ context.Context, e *event.Event) event.Outcome {
		if e.Redeliveries == 0 {
			return nacked
		}
		return acked
	})
	o.start()
	stacktest.Eventually(t, "all events are published", func() bool { // repeated, because redeliver leaves out a trial in flight
		o.operate("select outbox.redeliver(array(select id from outbox.events where waits_for = 'destination'), 'test')")
		return o.count("status = 'PUBLISHED'") == 10
	})
}

func TestPauseOfAType(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.exec("select outbox.pause('paused', 'test')")
	r := o.start()
	o.insert(300, "paused", "ordering_key", "nullif(n % 100, 0)")
	o.insert(5, "paused", "bulk", "true")
	o.insert(1, "follows", "ordering_key", "1")
	o.insert(1, "other")
	o.await(1, "status = 'PUBLISHED'")
	o.await(306, "status = 'PENDING' and attempts = 0 and waits_for in ('resume', 'key')")
	r.awaitIdle(t)
	if got := o.broker.sequences(""); len(got) != 1 {
		t.Errorf("sent %v during the pause", got)
	}
	o.awaitLog(`events are paused until somebody runs outbox-relay resume" event_type=paused`)
	o.operate("select outbox.resume('paused', 'test')")
	o.awaitFinished()
	o.awaitLog(`events are no longer paused" event_type=paused`)
}

func TestPauseOfTheOutbox(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.exec("select outbox.pause(null, 'test')")
	o.insert(300, "new")
	o.insert(5, "bulk", "bulk", "true")
	o.insert(5, "full", "waits_for", "'destination'", "waits_on", "'full'")
	o.insert(5, "held", "waits_for", "'key'", "waits_on", "'a'", "ordering_key", "'a'", "holds_key", "true")
	r := o.start()
	r.awaitIdle(t)
	if n := o.count("claimed_at is not null"); n > 0 {
		t.Errorf("%d events were claimed during the pause", n)
	}
	o.operate("select outbox.resume(null, 'test')")
	o.awaitFinished()
}
