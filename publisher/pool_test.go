package publisher

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// poolFixture is a running Pool whose connections go through a proxy.
type poolFixture struct {
	*Pool
	t     *testing.T
	proxy *stacktest.Proxy
	logs  stacktest.Buffer
}

// startPool runs a Pool until the test ends, and returns when it is ready. It calls adjust before the Pool runs.
func startPool(t *testing.T, url string, adjust func(*Pool)) *poolFixture {
	t.Helper()
	f := &poolFixture{t: t, proxy: stacktest.NewProxy(t, url)}
	o := options(f.proxy.URL + slowHeartbeat + "&connection_timeout=300000")
	o.Exchange, o.ExchangeType = "amq.direct", ""
	o.Logger = slog.New(slog.NewTextHandler(&f.logs, nil))
	var err error
	if f.Pool, err = NewPool(o, func(string) Options { return o }); err != nil {
		t.Fatal(err)
	}
	adjust(f.Pool)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { f.Run(ctx) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
		if t.Failed() {
			t.Log(f.logs.String())
		}
	})
	stacktest.Await(t, f.shared.Ready(), "ready")
	return f
}

// send publishes an event of an outbox, as soon as that is possible. No queue is bound for it.
func (f *poolFixture) send(outbox string) Await {
	f.t.Helper()
	events := newEvents("unbound", 1)
	events[0].Outbox = outbox
	stacktest.Await(f.t, f.Route(outbox).Ready(), outbox+" is ready")
	return f.Route(outbox).Publish(f.t.Context(), events)
}

func (f *poolFixture) wantVerdict(await Await, want event.Verdict) {
	f.t.Helper()
	if got := await(f.t.Context())[0]; got.Verdict != want || got.TimedOut {
		f.t.Fatalf("got %+v, want %s", got, want)
	}
}

// breakConnections cuts all connections without a word from RabbitMQ, while each of the outboxes has an unconfirmed event.
func (f *poolFixture) breakConnections(outboxes ...string) {
	f.t.Helper()
	f.proxy.StallOpen()
	var awaits []Await
	for _, outbox := range outboxes {
		awaits = append(awaits, f.send(outbox))
	}
	f.proxy.Cut()
	f.proxy.Resume(f.t)
	for _, await := range awaits {
		f.wantVerdict(await, event.Unknown)
	}
}

// separated returns the names of the outboxes that have their own connection, as in "a b".
func (f *poolFixture) separated() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return strings.Join(slices.Sorted(maps.Keys(f.own)), " ")
}

func (f *poolFixture) wantSeparated(want string) {
	f.t.Helper()
	if got := f.separated(); got != want {
		f.t.Fatalf("the outboxes with their own connection are %q, want %q", got, want)
	}
}

func TestOutboxesWithTheOldestUnconfirmedEventsLeave(t *testing.T) {
	t.Parallel()
	f := startPool(t, stacktest.SharedAMQP(t), func(p *Pool) { p.free = 2 })
	f.wantVerdict(f.send("confirmed"), event.Returned)
	f.breakConnections("d", "b", "d", "a", "c")
	f.wantSeparated("b d")
	for _, outbox := range []string{"confirmed", "a", "b", "c", "d"} {
		f.wantVerdict(f.send(outbox), event.Returned)
	}
	if n := f.proxy.Open(); n != 3 {
		t.Errorf("%d connections, want the shared one and two more", n)
	}
	if !strings.Contains(f.logs.String(), "too many outboxes") {
		t.Error("the limit is not logged")
	}
}

// The outbox returns while one of its events waits for a confirm.
func TestOutboxReturnsToTheSharedConnection(t *testing.T) {
	t.Parallel()
	f := startPool(t, stacktest.SharedAMQP(t), func(p *Pool) { p.quarantine = time.Millisecond })
	f.breakConnections("a")
	f.wantVerdict(f.send("a"), event.Returned)
	f.proxy.StallOpen()
	inFlight := f.send("a")
	own := f.Route("a").publisher()
	own.onLoss(nil) // begins the short quarantine
	stacktest.Eventually(t, "the outbox has returned", func() bool { return f.separated() == "" })
	f.proxy.Resume(t)
	// RabbitMQ may confirm the event even while the connection closes, so test that it is still open a round trip later.
	f.wantVerdict(f.send("a"), event.Returned)
	f.wantVerdict(own.Publish(t.Context(), newEvents("unbound", 1)), event.Returned)
	f.wantVerdict(inFlight, event.Returned)
	stacktest.Eventually(t, "only the shared connection is left", func() bool { return f.proxy.Open() == 1 })
	f.wantVerdict(f.send("a"), event.Returned)
	stacktest.Eventually(t, "its connection is free for others", func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return f.free == maxOwnConnections
	})
}

func TestOutboxStaysIfRabbitMQAllowsNoMoreConnections(t *testing.T) {
	t.Parallel()
	f := startPool(t, withLimits(t, stacktest.NewVhost(t)), func(*Pool) {})
	f.breakConnections("a")
	f.wantVerdict(f.send("a"), event.Returned)
	f.wantSeparated("")
	if !strings.Contains(f.logs.String(), "can't have its own connection") || !f.Route("a").State().Connected {
		t.Errorf("the refusal is not logged, or the state is %+v", f.Route("a").State())
	}
	if f.separate([]string{"a"}) {
		t.Error("the next loss would blame no event either")
	}
}
