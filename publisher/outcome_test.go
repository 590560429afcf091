package publisher

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestAcked(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(url)), openChannel(t, url)
	declareQueue(t, ch, "all", "outbox", "#", nil)
	sent := newEvents("order.created", 3)
	sent[0].Headers = []byte(`{"traceparent":"00-1","big":12345678901234567890,"n":7,"x-outbox-attempt":9}`)
	sent[1].RoutingKey = new("other.key")
	sent[2].Exchange, sent[2].RoutingKey = new(""), new("all")
	sent[2].Redeliveries = 3
	b.want(b.publish(sent[:2]...), "2 acked")
	b.want(b.publish(sent[2]), "1 acked") // apart, because the first event for another exchange may overtake the others

	for i, key := range []string{"order.created", "other.key", "all"} {
		got, ok, err := ch.Get("all", true)
		if err != nil || !ok {
			t.Fatal(ok, err)
		}
		e := &sent[i]
		if got.RoutingKey != key || got.MessageId != e.ID.String() || got.Type != e.Type || got.AppId != "outbox-relay" ||
			got.CorrelationId != e.AggregateID || got.DeliveryMode != amqp.Persistent || got.Timestamp.Unix() != e.CreatedAt.Unix() ||
			got.ContentType != e.ContentType || string(got.Body) != string(e.Payload) {
			t.Errorf("got %+v of %+v", got, e)
		}
		want := amqp.Table{
			"x-outbox": "", "x-outbox-source": "", "x-outbox-aggregate-type": "order", "x-outbox-aggregate-id": fmt.Sprint(i),
			"x-outbox-sequence": fmt.Sprint(i + 1), "x-outbox-attempt": "1",
		}
		switch i {
		case 0:
			want["traceparent"], want["big"], want["n"] = "00-1", "12345678901234567890", int64(7)
		case 2:
			want["x-outbox-redelivery"] = "3"
		}
		if fmt.Sprint(got.Headers) != fmt.Sprint(want) {
			t.Errorf("got headers %v, want %v", got.Headers, want)
		}
	}
}

func TestNacked(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(url)), openChannel(t, url)
	declareQueue(t, ch, "small", "outbox", "#", amqp.Table{"x-max-length": int32(3), "x-overflow": "reject-publish"})
	outcomes := b.publish(newEvents("a", 10)...)
	b.want(outcomes, "3 acked, 7 nacked")
	if r := outcomes[9].Reason; !strings.Contains(r, `exchange "outbox" with routing key "a"`) {
		t.Error(r)
	}
}

func TestReturned(t *testing.T) {
	t.Parallel()
	b := start(t, options(stacktest.NewVhost(t)))
	outcomes := b.publish(newEvents("a", 1)...)
	b.want(outcomes, "1 returned")
	if r := outcomes[0].Reason; r != `no queue is bound to exchange "outbox" with routing key "a" (312 NO_ROUTE)` {
		t.Error(r)
	}
}

// An event that was redelivered to one queue reaches only this queue, even if its header CC names another one.
func TestOnlyOneQueue(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(url)), openChannel(t, url)
	declareQueue(t, ch, "billing", "outbox", "#", nil)
	declareQueue(t, ch, "shipping", "outbox", "#", nil)
	e := newEvents("order.placed", 1)[0]
	e.Headers, e.Queue, e.Redeliveries = []byte(`{"CC": ["shipping"], "BCC": ["shipping"], "tenant": "a"}`), new("billing"), 1
	b.want(b.publish(e), "1 acked")
	got, ok, err := ch.Get("billing", true)
	if err != nil || !ok {
		t.Fatalf("the queue got nothing: %v", err)
	}
	for name, want := range map[string]any{
		"x-outbox-exchange": "outbox", "x-outbox-routing-key": "order.placed", "x-outbox-redelivery": "1", "tenant": "a", "CC": nil,
	} {
		if got.Headers[name] != want {
			t.Errorf("header %s is %v, want %v", name, got.Headers[name], want)
		}
	}
	if n := queueLength(t, ch, "shipping"); n != 0 {
		t.Errorf("the other queue got %d messages", n)
	}

	e.Queue = new("missing")
	outcomes := b.publish(e)
	b.want(outcomes, "1 returned")
	if r := outcomes[0].Reason; r != `there is no queue "missing" (312 NO_ROUTE)` {
		t.Error(r)
	}
}

func TestReturnsAreCountedExactly(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(url)), openChannel(t, url)
	declareQueue(t, ch, "yes", "outbox", "yes", nil)
	events := newEvents("yes", 5000)
	for i := 1; i < len(events); i += 2 {
		events[i].Type = "no"
	}
	// Publish ten batches before the first call of Await.
	var awaits []Await
	for chunk := range slices.Chunk(events, 500) {
		awaits = append(awaits, b.Publish(t.Context(), chunk))
	}
	for _, await := range awaits {
		outcomes := await(t.Context())
		b.want(outcomes, "250 acked, 250 returned")
		for i, o := range outcomes {
			if (i%2 == 1) != (o.Verdict == event.Returned) {
				t.Fatal(i, o)
			}
		}
	}
	if n := queueLength(t, ch, "yes"); n != 2500 {
		t.Error("in the queue: ", n)
	}
}

// Two outboxes may contain the same id.
func TestSameIDInTwoOutboxes(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b := start(t, options(url))
	declareQueue(t, openChannel(t, url), "yes", "outbox", "yes", nil)
	events := slices.Repeat(newEvents("yes", 1), 3)
	events[1].Outbox, events[1].Type = "second", "no"
	events[2].Outbox = "third"
	outcomes := b.publish(events...)
	b.want(outcomes, "2 acked, 1 returned")
	b.want(outcomes[1:2], "1 returned")
}

// An event may be published again while the confirm of an abandoned Await is still on its way.
func TestReturnBelongsToItsOwnSend(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	proxy := stacktest.NewProxy(t, url)
	b := start(t, options(proxy.URL+slowHeartbeat))
	declareQueue(t, openChannel(t, url), "yes", "outbox", "yes", nil)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for _, test := range []struct{ first, second, want string }{{"no", "yes", "1 acked"}, {"yes", "no", "1 returned"}} {
		events := newEvents(test.first, 1)
		proxy.Stall()
		b.want(b.Publish(t.Context(), events)(ended), "1 unknown")
		events[0].Type = test.second
		b.want(b.publish(events...), "1 unsent")
		proxy.Resume(t)
		b.want(b.publishAll(events), test.want)
	}
}

func TestAbandonedMessagesAreForgotten(t *testing.T) {
	t.Parallel()
	b := start(t, options(stacktest.NewVhost(t)))
	b.Publish(t.Context(), newEvents("a", 3))
	s := b.currentSession()
	stacktest.Eventually(t, "none is in flight", func() bool {
		s.oldestUnanswered()
		return s.countInFlight() == 0
	})
}

// The main channel is replaced while events are in flight, and none of them loses its confirm.
func TestNacksReplaceTheMainChannel(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	proxy := stacktest.NewProxy(t, url)
	b, ch := start(t, options(proxy.URL)), openChannel(t, url)
	declareQueue(t, ch, "full", "outbox", "full", amqp.Table{"x-max-length": int32(0), "x-overflow": "reject-publish"})
	declareQueue(t, ch, "fine", "outbox", "fine", nil)
	s, sent := b.currentSession(), 100
	first := s.mainChannel()
	readLate := b.Publish(t.Context(), newEvents("full", 10))
	inFlight := b.Publish(t.Context(), newEvents("fine", 100))
	stacktest.Eventually(t, "the first channel is closed, after two replacements", func() bool {
		b.want(b.publish(newEvents("full", 1)...), "1 nacked")
		next := b.Publish(t.Context(), newEvents("fine", 100))
		b.want(inFlight(t.Context()), "100 acked")
		inFlight, sent = next, sent+100
		return first.IsClosed()
	})
	b.want(inFlight(t.Context()), "100 acked")
	stopped, stop := context.WithCancel(t.Context()) // so that no outcome can come from sending the events again
	stop()
	b.want(readLate(stopped), "10 nacked")
	if n := queueLength(t, ch, "fine"); n != sent || b.currentSession() != s {
		t.Errorf("%d messages for %d events, or a new connection", n, sent)
	}
}

func TestNoRoomAfterStop(t *testing.T) {
	t.Parallel()
	b := start(t, options(stacktest.NewVhost(t)))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	b.want(b.Publish(ctx, newEvents("a", 3))(t.Context()), "3 unsent")
}
