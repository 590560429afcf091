package publisher

import (
	"slices"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func BenchmarkMessage(b *testing.B) {
	for name, spec := range map[string]struct{ route, headers string }{
		"plain":    {},
		"headers":  {headers: `{"traceparent":"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01","tenant":7}`},
		"template": {route: "{{.AggregateType}}.{{.EventType}}"},
	} {
		b.Run(name, func(b *testing.B) {
			r, err := parseRoutingKey(spec.route)
			if err != nil {
				b.Fatal(err)
			}
			m := message{Event: &newEvents("order.created", 1)[0]}
			m.Headers = []byte(spec.headers)
			b.ReportAllocs()
			for b.Loop() {
				m.dest, m.usual, _ = router{"outbox", r}.route(m.Event)
				if _, err := m.content(defaultFrameMax); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

const (
	benchBatch = 500
	benchDepth = 4 // batches in flight
)

// BenchmarkRaw publishes the same messages as BenchmarkPublish with the AMQP client alone, for comparison.
func BenchmarkRaw(b *testing.B) {
	url := stacktest.NewVhost(b)
	ch := openChannel(b, url)
	if err := ch.ExchangeDeclare("outbox", "topic", true, false, false, false, nil); err != nil {
		b.Fatal(err)
	}
	sink(b, ch)
	if err := ch.Confirm(false); err != nil {
		b.Fatal(err)
	}
	ch.NotifyReturn(make(chan amqp.Return, 10_000))
	events := newEvents("a", benchBatch)
	msg, err := build(&events[0])
	if err != nil {
		b.Fatal(err)
	}
	pipeline(b, func(n int) func() {
		confirms := make([]*amqp.DeferredConfirmation, n)
		for i := range confirms {
			if confirms[i], err = ch.PublishWithDeferredConfirm("outbox", "a", true, false, msg); err != nil {
				b.Fatal(err)
			}
		}
		return func() {
			for _, c := range confirms {
				if !c.Wait() {
					b.Error("not acked")
				}
			}
		}
	})
}

func BenchmarkPublish(b *testing.B) {
	url := stacktest.NewVhost(b)
	p, ch := start(b, options(url)), openChannel(b, url)
	sink(b, ch)
	events := newEvents("a", b.N) // no id may be in flight twice
	pipeline(b, func(n int) func() {
		await := p.Publish(b.Context(), events[:n])
		events = events[n:]
		return func() {
			if outcomes := await(b.Context()); slices.ContainsFunc(outcomes, func(o event.Outcome) bool { return o.Verdict != event.Acked }) {
				b.Error(countVerdicts(outcomes))
			}
		}
	})
}

// BenchmarkLone measures the time from Publish until the confirm, with one event at a time.
func BenchmarkLone(b *testing.B) {
	url := stacktest.NewVhost(b)
	p, ch := start(b, options(url)), openChannel(b, url)
	sink(b, ch)
	events := newEvents("a", 1)
	for b.Loop() {
		if o := p.Publish(b.Context(), events)(b.Context()); o[0].Verdict != event.Acked {
			b.Fatal(o)
		}
	}
}

func BenchmarkLoneRaw(b *testing.B) {
	url := stacktest.NewVhost(b)
	ch := openChannel(b, url)
	if err := ch.ExchangeDeclare("outbox", "topic", true, false, false, false, nil); err != nil {
		b.Fatal(err)
	}
	sink(b, ch)
	if err := ch.Confirm(false); err != nil {
		b.Fatal(err)
	}
	msg, err := build(&newEvents("a", 1)[0])
	if err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		c, err := ch.PublishWithDeferredConfirm("outbox", "a", true, false, msg)
		if err != nil || !c.Wait() {
			b.Fatal(err)
		}
	}
}

// sink declares a queue of limited length, which gets all events.
func sink(b *testing.B, ch *amqp.Channel) {
	declareQueue(b, ch, "sink", "outbox", "#", amqp.Table{"x-max-length": int32(1000)})
}

// pipeline sends b.N events in batches, with several batches in flight, as the relay does.
func pipeline(b *testing.B, send func(n int) (wait func())) {
	b.ReportAllocs()
	b.ResetTimer()
	batches, done := make(chan func(), benchDepth-1), make(chan struct{})
	go func() {
		defer close(done)
		for wait := range batches {
			wait()
		}
	}()
	for left := b.N; left > 0; left -= benchBatch {
		batches <- send(min(left, benchBatch))
	}
	close(batches)
	<-done
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "events/s")
}
