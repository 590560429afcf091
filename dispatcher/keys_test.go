package dispatcher

import (
	"slices"
	"testing"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestDeadEventHoldsItsKeyUntilAnOperatorActs(t *testing.T) {
	t.Parallel()
	for action, want := range map[string][]int64{"redeliver": {1, 1, 1, 4, 1, 2, 3}, "discard": {1, 1, 1, 4, 2, 3}} {
		t.Run(action, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			o.broker.answerType("bad", returned)
			o.insert(1, "bad", "ordering_key", "'a'")
			o.insert(2, "good", "ordering_key", "'a'")
			r := o.start()
			o.await(1, "status = 'DEAD' and attempts = 3 and jsonb_array_length(timeline) = 3")
			o.insert(1, "good", "ordering_key", "'b'")
			o.await(1, "status = 'PUBLISHED'")
			o.await(2, "waits_for = 'key' and status = 'PENDING' and attempts = 0")
			o.broker.answerType("bad", acked)
			o.operate("select outbox." + action + "(array(select id from outbox.events where status = 'DEAD'), 'test')")
			o.awaitFinished()
			r.stop()
			if got := o.broker.sequences(""); !slices.Equal(got, want) {
				t.Errorf("sent %v, want %v", got, want)
			}
			if m := r.opts.Metrics; value(m.Dead.WithLabelValues("returned")) != 1 || value(m.PublishFailures.WithLabelValues("returned")) != 3 {
				t.Error("the metrics do not show one DEAD event and three failures")
			}
		})
	}
}

func TestContinueAfterDead(t *testing.T) {
	t.Parallel()
	for name, columns := range map[string][]string{
		"it dies now":        {"ordering_key", "'a'"},
		"it was DEAD before": {"ordering_key", "'a'", "status", "'DEAD'"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			o.broker.answerType("bad", returned)
			o.insert(1, "bad", columns...)
			o.insert(2*maxQueue, "good", "ordering_key", "'a'")
			o.start(func(s *settings) { s.Policy.ContinueAfterDead = true })
			o.await(2*maxQueue, "status = 'PUBLISHED'")
			if got := o.broker.sequences(""); !slices.IsSorted(got) || o.count("status = 'DEAD'") != 1 {
				t.Errorf("sent %v; %d events are DEAD", got, o.count("status = 'DEAD'"))
			}
		})
	}
}

func TestSlowKeyDoesNotFillTheWindow(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	confirm := o.broker.delayType(t.Context(), "slow")
	o.insert(1000, "slow", "ordering_key", "'a'")
	o.insert(300, "other", "ordering_key", "n")
	o.start()
	o.await(300, "status = 'PUBLISHED'")
	if got := o.broker.sequences("slow"); len(got) != 1 {
		t.Errorf("sent %v without a confirm", got)
	}
	confirm()
	o.awaitFinished()
	if got := o.broker.sequences("slow"); len(got) != 1000 || !slices.IsSorted(got) {
		t.Errorf("sent %v", got)
	}
}

func TestScheduledEventLetsItsKeyPass(t *testing.T) {
	t.Parallel()
	for _, triggers := range []string{"enable", "disable"} {
		t.Run(triggers+" triggers", func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			o.exec("alter table outbox.events " + triggers + " trigger user")
			o.insert(1, "tomorrow", "ordering_key", "'a'", "available_at", "now() + interval '1 day'")
			o.insert(1, "soon", "ordering_key", "'a'", "available_at", "now() + interval '1 s'")
			o.insert(1, "now", "ordering_key", "'a'")
			o.start()
			o.await(2, "status = 'PUBLISHED' and claimed_at >= available_at")
			o.await(1, "waits_for = 'schedule' and attempts = 0 and claimed_at is null")
			if got := o.broker.sequences(""); !slices.Equal(got, []int64{2, 3}) {
				t.Errorf("sent %v, want 2 and 3", got)
			}
		})
	}
}

// An open transaction may have taken a lower sequence number. Nothing waits for it, and its event is sent after the commit.
func TestOpenTransactionDelaysNothing(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	writer := o.connect("begin", "select outbox.enqueue('test', 1, 'late', '{}', ordering_key => 'a')")
	o.broker.answerType("late", event.Outcome{Verdict: event.Unsendable})
	o.insert(3*maxQueue, "good", "ordering_key", "'a'")
	o.start()
	o.awaitFinished()
	if _, err := writer.Exec(t.Context(), "commit"); err != nil {
		t.Fatal(err)
	}
	o.insert(1, "good", "ordering_key", "'a'")
	o.await(1, "status = 'DEAD'")
	o.insert(1, "good", "ordering_key", "'a'") // the relay has remembered a higher start for this key
	o.await(2, "waits_for = 'key'")
}

// The id with only zeros must not be taken for "no earlier event".
func TestEventWithTheNilUUIDHoldsItsKey(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.insert(1, "dead", "ordering_key", "'a'", "status", "'DEAD'", "id", "'00000000-0000-0000-0000-000000000000'")
	o.insert(1, "follows", "ordering_key", "'a'")
	o.start()
	o.await(1, "event_type = 'follows' and (waits_for = 'key' or status = 'PUBLISHED')")
	if sent := o.broker.sequences(""); len(sent) > 0 {
		t.Errorf("sent %v", sent)
	}
}
