package dispatch

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// slowBroker confirms each event after a second. It rejects events of the type "bad".
type slowBroker struct {
	fakes
	sent []string // type of each event, in the order in which they were sent
}

func (b *slowBroker) Publish(_ context.Context, events []event.Event) Await {
	b.locked(func() {
		for _, e := range events {
			b.sent = append(b.sent, e.Type)
		}
	})
	return func(context.Context) []event.Outcome {
		time.Sleep(time.Second)
		outcomes := make([]event.Outcome, len(events))
		for i, e := range events {
			outcomes[i].Verdict = event.Acked
			if e.Type == "bad" {
				outcomes[i].Verdict = event.Nacked
			}
		}
		return outcomes
	}
}

func TestEventsOfAKeyAreSentOneAfterAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &slowBroker{fakes: fakes{ready: opened(), pending: []event.Event{
			{Type: "a1", OrderingKey: "a"}, {Type: "none"}, {Type: "bad", OrderingKey: "b"}, {Type: "a2", OrderingKey: "a"}, {Type: "b2", OrderingKey: "b"},
		}}}
		r := New(Options{
			ScanInterval: time.Second, BatchSize: 10, Lease: time.Minute, Grace: 20 * time.Second, Policy: policy, MaxInFlight: 40, MaxInFlightBytes: 1 << 20,
			Logger: slog.New(slog.DiscardHandler), Metrics: newTestMetrics(),
		}, b.table(), b, nil)
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan int, 1)
		go func() { ended <- r.Run(ctx) }()
		sent := func() (types []string) {
			b.locked(func() { types = slices.Sorted(slices.Values(b.sent)) })
			return types
		}
		time.Sleep(500 * time.Millisecond)
		if got := sent(); !slices.Equal(got, []string{"a1", "bad", "none"}) {
			t.Errorf("sent %q at once, want only the first event of each key", got)
		}
		time.Sleep(10 * time.Second)
		if got := sent(); !slices.Equal(got, []string{"a1", "a2", "bad", "none"}) {
			t.Errorf("sent %q, want also a2, but not b2, because the event before it was rejected", got)
		}
		if published, handedBack := b.count(event.Published), b.count(event.Pending); published != 3 || handedBack != 2 {
			t.Errorf("%d events were published, and %d handed back, want 3 and 2", published, handedBack)
		}
		stop()
		<-ended
		if got := slices.Compact(slices.Sorted(slices.Values(b.released))); !slices.Equal(got, []string{"a", "b"}) {
			t.Errorf("the keys %q were released, want a and b", got)
		}
	})
}

// blockingBroker blocks while it sends events, as if RabbitMQ did not read from the connection.
type blockingBroker struct{ fakes }

func (b *blockingBroker) Publish(ctx context.Context, events []event.Event) Await {
	time.Sleep(time.Minute)
	return b.fakes.Publish(ctx, events)
}

// The leases of all claimed events have to be renewed while sending blocks, so all of them must be in the window.
func TestAllEventsAreInFlightWhileSendingBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &blockingBroker{fakes{ready: opened(), verdict: event.Acked, pending: []event.Event{{Type: "none"}, {Type: "a1", OrderingKey: "a"}}}}
		r := New(Options{
			ScanInterval: time.Second, BatchSize: 10, Lease: time.Minute, Grace: 20 * time.Second, Policy: policy, MaxInFlight: 40, MaxInFlightBytes: 1 << 20,
			Logger: slog.New(slog.DiscardHandler), Metrics: newTestMetrics(),
		}, b.table(), b, nil)
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan int, 1)
		go func() { ended <- r.Run(ctx) }()
		time.Sleep(time.Second)
		if n := r.window.inFlight(); n != 2 {
			t.Errorf("%d events are in flight, want 2", n)
		}
		stop()
		<-ended
	})
}
