package dispatcher

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/scanner"
)

func (o *outbox) awaitSent(n int, eventType string) {
	o.t.Helper()
	stacktest.Eventually(o.t, "enough events were sent", func() bool { return len(o.broker.sequences(eventType)) >= n })
}

// rejectIf makes the broker reject the events that meet a condition, and ack all others.
func (b *fakeBroker) rejectIf(meets func(*event.Event) bool) {
	b.answerWith(func(_ context.Context, e *event.Event) event.Outcome {
		if meets(e) {
			return nacked
		}
		return acked
	})
}

func TestRejectedEventsWaitInTheTableAtNoAttempt(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.broker.answerType("full", nacked)
	o.insert(300, "full")
	r := o.start()
	o.awaitSent(301, "full")
	r.stop()
	if n := o.count("waits_for = 'destination' and status = 'PENDING' and attempts = 0"); n < 299 { // the stop may hand back a trial
		t.Errorf("%d of 300 events wait without a spent attempt", n)
	}
	o.broker.answerType("full", acked)
	o.start() // finds the gate in the table
	o.awaitFinished()
}

func TestRejectedEventsAreTriedOneASecond(t *testing.T) {
	simulate(t, func(s *simulation) {
		r := s.start("relay")
		r.broker.answerType("full", nacked)
		s.insert(300, "full")
		s.trickle("other", 500*time.Millisecond, time.Minute+500*time.Millisecond)
		if trials, waiting := len(r.broker.sequences("full"))-300, s.count(isUnpublished); trials != 60 || waiting != 300 {
			t.Errorf("%d trials in a minute, and %d events wait; want 60 and 300", trials, waiting)
		}
		r.broker.answerType("full", acked)
		s.wantPublishedAfter(trialInterval)
	})
}

func TestEachAckAdmitsTwoMore(t *testing.T) {
	simulate(t, func(s *simulation) {
		const confirmTime = 10 * time.Second
		r := s.start("relay")
		r.broker.answerType("full", nacked)
		s.insert(100, "full")
		time.Sleep(trialInterval / 2)
		r.broker.answerWith(func(ctx context.Context, e *event.Event) event.Outcome {
			chans.Sleep(ctx, time.Until(e.ClaimedAt.Add(confirmTime)), nil)
			return acked
		})
		time.Sleep(trialInterval)
		for _, want := range []int{1, 3, 7, 15} {
			if got := len(r.broker.sequences("full")) - 100; got != want {
				t.Fatalf("%d events were admitted, want %d", got, want)
			}
			time.Sleep(confirmTime)
		}
	})
}

func TestEventThatIsAlwaysRejectedDoesNotGetAllTrials(t *testing.T) {
	simulate(t, func(s *simulation) {
		r := s.start("relay")
		r.broker.answerType("full", nacked)
		s.insert(20, "full")
		time.Sleep(trialInterval / 2)
		r.broker.rejectIf(func(e *event.Event) bool { return e.Sequence == 1 })
		time.Sleep(2 * trialInterval)
		if n := s.count(isUnpublished); n != 1 {
			t.Errorf("%d events wait after two trials, want 1", n)
		}
	})
}

// One type goes to two queues. One stays full, and gets more events than there are trials. The other has rejected the first event.
func TestEventGetsItsTurnWhileOthersPileUpAtItsGate(t *testing.T) {
	for _, recoversAfter := range []time.Duration{2 * time.Second, 10 * time.Second, 30 * time.Second} {
		simulate(t, func(s *simulation) {
			const pause = time.Second / 3
			r := s.start("relay")
			r.broker.answerType("shared", nacked)
			s.trickle("shared", pause, recoversAfter)
			r.broker.rejectIf(func(e *event.Event) bool { return e.Sequence > 1 })
			waiting := s.count(isUnpublished)
			s.trickle("shared", pause, time.Duration(waiting+2)*trialInterval)
			if s.count(func(row *fakeRow) bool { return !isUnpublished(row) }) != 1 {
				t.Errorf("the first event still waits after a trial for each of %d events", waiting)
			}
		})
	}
}

func TestSilentGateHoldsNewEventsBack(t *testing.T) {
	simulate(t, func(s *simulation) {
		r := s.start("relay")
		r.broker.answerType("silent", timedOut)
		s.insert(1, "silent")
		time.Sleep(trialInterval / 2)
		confirm := r.broker.delayType(s.t.Context(), "silent")
		s.insert(300, "silent")
		s.insert(1, "other")
		time.Sleep(time.Minute)
		if sent, waiting := len(r.broker.sequences("silent")), s.count(isUnpublished); sent != 2 || waiting != 301 {
			t.Errorf("%d events were sent, and %d wait; want the first, one trial, and 301", sent, waiting)
		}
		confirm()
		s.wantPublishedAfter(time.Second)
	})
}

func TestTypesTakeTurnsIfThereAreMoreThanGates(t *testing.T) {
	simulate(t, func(s *simulation) {
		const types, scanInterval = maxScannedGates + 500, 2 * time.Second
		r := s.start("relay", scanEvery(scanInterval), func(s *settings) { s.BatchSize = 500 })
		r.broker.rejectIf(func(e *event.Event) bool { return e.Sequence%10 > 0 })
		s.insertWaiting(10, "type 0000", scanner.ForDestination, 0) // its pass takes longer than a scan interval
		for i := range types {
			s.insertWaiting(1, fmt.Sprintf("type %04d", i), scanner.ForDestination, 0)
		}
		time.Sleep(7 * scanInterval)
		if n := s.count(func(row *fakeRow) bool { return isUnpublished(row) && row.Sequence%10 == 0 }); n > 0 {
			t.Errorf("%d events have had no trial", n)
		}
		r.broker.answerType("", acked)
		s.wantPublishedAfter(4 * scanInterval)
	})
}

func TestNumberOfGatesIsLimited(t *testing.T) {
	gs := gates{byID: map[gateID]*gate{}}
	for i := range int64(3 * maxGates) {
		gs.add(gateID{scanner.ForDestination, fmt.Sprint("rejected ", i)}, i)
		gs.recordOutcome(&flight{Claimed: scanner.Claimed{Event: event.Event{Type: fmt.Sprint("silent ", i)}}, outcome: timedOut})
		gs.addScanned(scanner.ForDestination, []scanner.Parked{{Name: fmt.Sprint("scanned ", i), Sequence: i}}, false)
	}
	if len(gs.byID) > maxScannedGates {
		t.Errorf("%d gates", len(gs.byID))
	}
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
