package dispatch

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
	client "github.com/prometheus/client_model/go"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
)

func tracedRelay(trace func(event.Attempt) string) *Relay {
	f := &fakes{ready: opened()}
	return New(Options{
		Policy: policy, MaxInFlight: 1, Logger: slog.New(slog.DiscardHandler), Metrics: newTestMetrics(), Trace: trace,
	}, f.table(), f, nil)
}

// confirmedBatch returns a batch of events that were confirmed 20 ms after their creation, and their marks.
func confirmedBatch(events int) ([]*batch, []event.Mark) {
	f := &batch{
		claim: scanner.Claim{ID: uuid.New(), Events: make([]event.Event, events)}, reason: ReasonNotify,
		outcomes: slices.Repeat([]event.Outcome{{Verdict: event.Acked}}, events), confirmedAt: time.Now(),
	}
	var marks []event.Mark
	for i := range f.claim.Events {
		f.claim.Events[i] = event.Event{ID: uuid.New(), ClaimedAt: f.confirmedAt, LagAtClaim: 20 * time.Millisecond}
		marks = append(marks, policy.mark(f.claim.ID, &f.claim.Events[i], f.outcomes[i]))
	}
	return []*batch{f}, marks
}

func TestAttemptsAreTracedAndTheLagPointsToTheTrace(t *testing.T) {
	var traced []event.Attempt
	r := tracedRelay(func(a event.Attempt) string {
		traced = append(traced, a)
		return []string{"4bf92f", ""}[len(traced)-1]
	})
	batches, marks := confirmedBatch(2)
	r.recordMarked(batches, marks, 0)

	if len(traced) != 2 {
		t.Fatalf("traced %d attempts, want 2", len(traced))
	}
	want := event.Attempt{
		Event: &batches[0].claim.Events[0], PollReason: "notify", Outcome: event.Outcome{Verdict: event.Acked},
		Status: event.Published, EndedAt: batches[0].confirmedAt,
	}
	if traced[0] != want {
		t.Errorf("traced %+v, want %+v", traced[0], want)
	}
	var m client.Metric
	if err := r.opts.Metrics.DeliveryLag.WithLabelValues("notify").(prometheus.Histogram).Write(&m); err != nil {
		t.Fatal(err)
	}
	var exemplars []string
	for _, b := range m.Histogram.Bucket {
		if b.Exemplar != nil {
			exemplars = append(exemplars, b.Exemplar.Label[0].GetName()+"="+b.Exemplar.Label[0].GetValue())
		}
	}
	if m.Histogram.GetSampleCount() != 2 || !slices.Equal(exemplars, []string{"trace_id=4bf92f"}) {
		t.Errorf("%d lags with the exemplars %q, want 2 lags, and an exemplar for the traced event", m.Histogram.GetSampleCount(), exemplars)
	}
}

func TestUntracedEventsAllocateNothing(t *testing.T) {
	r := tracedRelay(nil)
	batches, marks := confirmedBatch(500)
	if n := testing.AllocsPerRun(100, func() { r.recordMarked(batches, marks, 0) }); n > 10 {
		t.Errorf("%v allocations for 500 events, want only those for the log line of the batch", n)
	}
}

// BenchmarkMarked measures what metrics and traces cost for each event. Without traces nothing is allocated for it.
func BenchmarkMarked(b *testing.B) {
	for name, trace := range map[string]func(event.Attempt) string{
		"off":    nil,
		"traced": func(event.Attempt) string { return "4bf92f3577b34da6a3ce929d0e0e4736" },
	} {
		b.Run(name, func(b *testing.B) {
			r := tracedRelay(trace)
			batches, marks := confirmedBatch(500)
			b.ReportAllocs()
			for b.Loop() {
				r.recordMarked(batches, marks, 0)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/500, "ns/event")
		})
	}
}
