package dispatcher

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// The window is full when somebody changes all events in flight. The relay must get rid of each, or it never has room again.
func TestChangeOfEventsInFlightDoesNotStopTheLoop(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change        string
		wantPublished int
	}{
		"PENDING":   {"update outbox.events set status = 'PENDING'", 30},
		"FAILED":    {"update outbox.events set status = 'FAILED', available_at = 'infinity'", 30},
		"PUBLISHED": {"update outbox.events set status = 'PUBLISHED', published_at = now()", 30},
		"DEAD":      {"update outbox.events set status = 'DEAD'", 10},
		"DISCARDED": {"update outbox.events set status = 'DISCARDED'", 10},
		"deleted":   {"delete from outbox.events", 10},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			confirm := o.broker.delayType(t.Context(), "slow")
			o.insert(30, "slow")
			r := o.start(func(s *settings) { s.BatchSize = 5 })
			o.awaitSent(20, "slow")
			o.exec(c.change + " where status = 'PUBLISHING'")
			confirm()
			o.await(10, "status = 'PUBLISHED' and sequence > 20")
			r.stop()
			if n := o.count("status = 'PUBLISHED' and attempts = 1"); n != c.wantPublished {
				t.Errorf("%d events are PUBLISHED after one attempt, want %d", n, c.wantPublished)
			}
			if sent := o.broker.sequences(""); len(sent) != 30 {
				t.Errorf("sent %v, want each event once", sent)
			}
		})
	}
}

// answerWhenTold makes the broker give the events of a type an outcome once answer is called. It acks all others.
func (o *outbox) answerWhenTold(eventType string, outcome event.Outcome) (answer func()) {
	told, answer := context.WithCancel(o.t.Context())
	o.broker.answerWith(func(_ context.Context, e *event.Event) event.Outcome {
		if e.Type != eventType {
			return acked
		}
		<-told.Done()
		return outcome
	})
	return answer
}

func TestEventThatIsResetInFlightKeepsItsPlaceAndItsAttempts(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	fail := o.answerWhenTold("first", returned)
	o.insert(1, "first", "ordering_key", "'a'")
	o.start(func(s *settings) { s.Policy.BackoffBase = time.Hour })
	o.awaitSent(1, "first")
	const reset = "update outbox.events set status = 'PENDING' where status = 'PUBLISHING'"
	o.operate(reset)
	o.await(1, "status = 'PUBLISHING'") // the scan has found it, and it was claimed again
	o.exec(reset)
	fail()
	o.await(1, "status = 'FAILED' and attempts = 1")
	o.insert(1, "second", "ordering_key", "'a'")
	o.await(1, "waits_for = 'key'")
	if sent := o.broker.sequences(""); len(sent) != 1 {
		t.Errorf("sent %v, want only the first event, once", sent)
	}
}

func TestEventThatIsSetToPublishingIsSentLikeAnyOther(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.insert(3, "new", "ordering_key", "'a'")
	o.exec("update outbox.events set status = 'PUBLISHING'")
	o.start()
	o.await(3, "status = 'PUBLISHED' and attempts = 1 and takeovers = 0")
}

// The outcome of the event in flight must not be taken for that of another event with the same id.
func TestEventThatIsReplacedInFlightIsSent(t *testing.T) {
	t.Parallel()
	for name, replace := range map[string]string{
		"inserted again": `delete from outbox.events;
			select outbox.enqueue('test', 1, 'corrected', '{}', id => '0191e9a0-0000-7000-8000-000000000001')`,
		"redelivered": `update outbox.events set status = 'DEAD', event_type = 'corrected';
			select outbox.redeliver('{0191e9a0-0000-7000-8000-000000000001}', 'test')`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			o.broker.delayType(t.Context(), "wrong")
			o.insert(1, "wrong", "id", "'0191e9a0-0000-7000-8000-000000000001'")
			o.start()
			o.awaitSent(1, "wrong")
			o.operate(replace)
			o.awaitSent(1, "corrected")
			o.awaitFinished()
			o.awaitLog(`level=INFO msg="an event was inserted again or redelivered`)
		})
	}
}

// A claim meets a FAILED event while redeliver has locked it, and takes it by its id as soon as it can. By then it is no longer due.
func TestEventThatIsPostponedByARedeliveryKeepsItsKey(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.broker.answerType("first", returned)
	o.insert(1, "other")
	o.insert(1, "first", "ordering_key", "'a'")
	o.insert(1, "second", "ordering_key", "'a'")
	r := o.start(func(s *settings) { s.Policy.BackoffBase = time.Hour })
	o.await(3, "status in ('PUBLISHED', 'FAILED') or waits_for = 'key'")
	r.stop()

	o.broker.answerType("first", acked)
	o.exec("update outbox.events set available_at = now() where status = 'FAILED'")
	o.insert(1, "probe", "waits_for", "'time'") // due after the FAILED event, so no claim takes it without meeting that one
	operator := o.connect("begin", "select outbox.redeliver(array(select id from outbox.events where sequence <= 2 order by sequence), 'test', 0.001)")
	o.start()
	o.await(1, "event_type = 'probe' and status = 'PUBLISHED'")
	if _, err := operator.Exec(t.Context(), "commit"); err != nil {
		t.Fatal(err)
	}
	o.await(1, "event_type = 'first' and waits_for = 'schedule'")
	if o.count("event_type = 'first' and holds_key") == 0 {
		t.Error("the postponed event no longer holds its key")
	}
	o.operate("update outbox.events set available_at = now() where event_type = 'first'")
	o.awaitFinished()
	sent := slices.DeleteFunc(o.broker.sequences(""), func(sequence int64) bool { return sequence != 2 && sequence != 3 })
	if !slices.Equal(sent, []int64{2, 2, 3}) {
		t.Errorf("sent %v, want 2, 2 and 3", sent)
	}
}

// In each case a claim takes the first event long before its time.
func TestEventThatIsClaimedEarlyKeepsItsKey(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]string{
		"held, and postponed":      "waits_for = 'key', waits_on = 'a', holds_key = true, available_at = 'infinity'",
		"at a gate, and postponed": "waits_for = 'resume', waits_on = 'first', holds_key = true, available_at = now() + interval '1 day'",
		"the clock has gone back":  "created_at = now() + interval '1 hour', available_at = now() + interval '1 hour 1 ms'",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			o.insert(1, "first", "ordering_key", "'a'")
			o.exec("update outbox.events set " + change)
			o.start()
			o.await(1, "waits_for = 'schedule'")
			o.insert(1, "second", "ordering_key", "'a'")
			o.await(1, "event_type = 'second' and (waits_for = 'key' or status = 'PUBLISHED')")
			o.operate("update outbox.events set available_at = '-infinity' where event_type = 'first'")
			o.awaitFinished()
			if sent := o.broker.sequences(""); !slices.Equal(sent, []int64{1, 2}) {
				t.Errorf("sent %v, want 1 and 2", sent)
			}
		})
	}
}

// Other queues may have an event that one queue has rejected.
func TestPostponedEventThatWasSentCannotBeCancelled(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	reject := o.answerWhenTold("full", nacked)
	o.insert(1, "full")
	o.start()
	o.awaitSent(1, "full")
	o.exec("update outbox.events set available_at = now() + interval '1 day'")
	reject()
	o.await(1, "waits_for = 'schedule'")
	if o.count("outbox.cancel(id) = 'too late'") != 1 {
		t.Error("cancel says that the event was never sent")
	}
}
