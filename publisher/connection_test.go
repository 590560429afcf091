package publisher

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestConnectsAgain(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	proxy := stacktest.NewProxy(t, url)
	b, ch := start(t, options(proxy.URL)), openChannel(t, url)
	declareQueue(t, ch, "all", "outbox", "#", nil)
	drop := func() {
		proxy.Cut()
		proxy.Resume(t)
	}
	closeAll := func() { stacktest.Rabbitmqctl(t, "close_all_connections", "--vhost", b.vhost, "maintenance") }
	for _, end := range []func(){closeAll, drop, drop, drop, drop} { // repeated because of amqp091-go#387: a reconnect lost the password
		lost := b.currentSession().ctx.Done()
		end()
		b.await(lost, "lost")
		stacktest.Eventually(t, "connected again", func() bool { return b.State().Connected })
		b.want(b.publishAll(newEvents("a", 10)), "10 acked")
	}
	if n := queueLength(t, openChannel(t, url), "all"); n != 50 {
		t.Error("in the queue: ", n)
	}
	if text := b.logs.String(); strings.Count(text, "320 CONNECTION_FORCED - maintenance") != 1 ||
		strings.Count(text, "lost the connection") != 5 || strings.Count(text, "connected to RabbitMQ") != 6 ||
		strings.Contains(text, "ACCESS_REFUSED") {
		t.Error(text)
	}
}

func TestEachNewCauseOfAnOutageIsLoggedAtOnce(t *testing.T) {
	t.Parallel()
	proxy := stacktest.NewProxy(t, stacktest.NewVhost(t))
	var current atomic.Value
	current.Store(proxy.URL)
	o := options("")
	o.URLs = func() ([]string, error) { return []string{fmt.Sprint(current.Load())}, nil }
	b := start(t, o)
	awaitReason := func(part string) {
		stacktest.Eventually(t, part, func() bool { return strings.Contains(b.State().Reason, part) })
	}
	const unreachable = "amqp://127.0.0.1:1/"
	current.Store(unreachable)
	proxy.Cut()
	proxy.Resume(t)
	awaitReason("connection refused")
	current.Store(strings.Replace(proxy.URL, "@", "wrong@", 1))
	awaitReason("is denied access")
	current.Store(unreachable)
	awaitReason("connection refused") // the attempts before this one are in the log by now
	if log := b.logs.String(); !strings.Contains(log, "connection refused") || !strings.Contains(log, "is denied access") {
		t.Error("a cause is not logged")
	}
}

func TestConnectionThatKeepsBreakingIsLoggedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var losses lossLog
		logged := 0
		for range 150 {
			time.Sleep(time.Second)
			if losses.allow(time.Second) {
				logged++
			}
		}
		if want := maxLoggedLosses + 2; logged != want {
			t.Errorf("%d losses were logged in 150 s, want %d", logged, want)
		}
		if !losses.allow(2 * stableSessionAge) {
			t.Error("the loss of a stable connection was not logged")
		}
	})
}

// An alarm affects the whole broker, so this test has a broker of its own.
//
//test:slow starts a RabbitMQ of its own
func TestBlocked(t *testing.T) {
	t.Parallel()
	own := stacktest.StartServers(t, stack.Options{NoPostgres: true})
	proxy := stacktest.NewProxy(t, own.AMQPURL)
	o := options(proxy.URL + "?heartbeat=8")
	o.ConfirmTimeout = 10 * time.Second
	b, ch := start(t, o), openChannel(t, own.AMQPURL)
	accepted := proxy.Accepted()
	declareQueue(t, ch, "all", "outbox", "#", nil)
	b.want(b.publish(newEvents("a", 10)...), "10 acked")

	setMemoryAlarm(t, own, true)
	// Send far more than all buffers can hold, to a broker that does not read.
	events := newEvents("a", 500)
	for i := range events {
		events[i].Payload = make([]byte, 100_000)
	}
	outcomes := b.publishInBackground(events)
	stacktest.Eventually(t, "blocked", func() bool { return b.State().Blocked })
	if r := b.State().Reason; r != "low on memory" {
		t.Error(r)
	}
	select {
	case <-b.Ready():
		t.Error("ready in an alarm")
	default:
	}
	b.want(b.Publish(t.Context(), newEvents("a", 3))(t.Context()), "3 unsent")

	// Wait longer than the confirm timeout and the heartbeat timeout, which must not apply during an alarm.
	select {
	case got := <-outcomes:
		t.Fatalf("outcomes in an alarm: %s\n%s", countVerdicts(got), b.logs)
	case <-time.After(18 * time.Second):
	}
	setMemoryAlarm(t, own, false)
	got := countVerdicts(<-outcomes)
	if !strings.Contains(got, "acked") || strings.Contains(got, "unknown") {
		t.Error(got)
	}
	b.await(b.Ready(), "ready again")
	b.want(b.publish(newEvents("a", 10)...), "10 acked")
	if n := proxy.Accepted() - accepted; n != 0 {
		t.Errorf("%d more connections\n%s", n, b.logs)
	}

	other := start(t, options(own.AMQPURL+slowHeartbeat))
	setMemoryAlarm(t, own, true)
	outcomes = other.publishInBackground(events)
	stacktest.Eventually(t, "blocked again", func() bool { return other.State().Blocked })
	other.stopsSoon(t)
	if got := countVerdicts(<-outcomes); !strings.Contains(got, "unknown") {
		t.Error(got)
	}

	// After a denial, connecting needs an answer to a test message, which RabbitMQ does not read now.
	p, err := New(options(own.AMQPURL + "?connection_timeout=3000"))
	if err != nil {
		t.Fatal(err)
	}
	stacktest.Eventually(t, "the reason is known", func() bool {
		_, err := p.connect(t.Context(), func(s *session) error { return s.declareExchange(true) })
		return strings.Contains(err.Error(), "RabbitMQ blocks publishers")
	})
	b.wantLogged(`blocks publishers, waiting" reason="low on memory" blocked_for=0s`, 1)
	b.wantLogged("accepts messages again", 1)
}

// slowHeartbeat is a URL parameter with which the AMQP client keeps a connection without heartbeats for a minute and a half.
const slowHeartbeat = "?heartbeat=60"

// stopsSoon stops a publisher whose URL has the parameter slowHeartbeat, and fails if this takes 45 seconds. Normally it takes a second or
// two. The limit is far above that, so that a slow machine does not fail the test.
func (b *fixture) stopsSoon(t *testing.T) {
	t.Helper()
	began := time.Now()
	b.stop()
	if d := time.Since(began); d > 45*time.Second {
		t.Error("stopping took ", d)
	}
}

func setMemoryAlarm(t *testing.T, s *stack.Stack, on bool) {
	t.Helper()
	if err := s.SetMemoryAlarm(t.Context(), on); err != nil {
		t.Fatal(err)
	}
}

// If the broker is frozen, Publish returns when its context is done, and Run returns soon, with a connection or without.
//
//test:slow starts a RabbitMQ of its own
func TestFrozen(t *testing.T) {
	t.Parallel()
	own := stacktest.StartServers(t, stack.Options{NoPostgres: true})
	o := options(own.AMQPURL + slowHeartbeat)
	o.ConfirmTimeout = time.Second
	b, idle, lost := start(t, o), start(t, o), start(t, o)
	if err := own.RabbitMQ.Freeze(); err != nil {
		t.Fatal(err)
	}
	events := newEvents("a", 1000)
	for i := range events {
		events[i].Payload = make([]byte, 100_000)
	}
	for _, p := range []*fixture{b, lost} {
		var outcomes []event.Outcome
		stacktest.Eventually(t, "some events are sent", func() bool { // on a busy machine the time may be over before the first one is sent
			stop, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			defer cancel()
			outcomes = p.Publish(stop, events)(t.Context()) // fills all buffers, and then waits until its context is done
			return countVerdicts(outcomes) != "1000 unsent"
		})
		if !strings.Contains(countVerdicts(outcomes), "unsent") ||
			!strings.Contains(fmt.Sprint(outcomes), "--confirm-timeout") {
			t.Error(countVerdicts(outcomes), outcomes[0])
		}
	}
	idle.stopsSoon(t)
	lost.stopsSoon(t)
	if err := own.RabbitMQ.Thaw(); err != nil {
		t.Fatal(err)
	}
	b.await(b.Ready(), "ready")
}

func TestHalfOpen(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	proxy := stacktest.NewProxy(t, url)
	b := start(t, options(proxy.URL+"?heartbeat=2"))
	s := b.currentSession()
	proxy.StallOpen()
	b.await(s.ctx.Done(), "lost")
	stacktest.Eventually(t, "connected again", func() bool { return b.State().Connected })
}

func TestFailOver(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	first, second := stacktest.NewProxy(t, url), stacktest.NewProxy(t, url)
	o := options("")
	o.URLs = urls(first.URL, second.URL)
	b := start(t, o)
	first.Cut()
	stacktest.Eventually(t, "connected to the second", func() bool { return b.State().Connected && second.Accepted() >= 1 })
	b.want(b.publish(newEvents("a", 1)...), "1 returned")
	second.Cut()
	first.Resume(t)
	stacktest.Eventually(t, "connected to the first", func() bool { return b.State().Connected && first.Accepted() >= 2 })
}

func TestAwaitEndsWithItsContext(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	proxy := stacktest.NewProxy(t, url)
	b := start(t, options(proxy.URL))
	proxy.Stall()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	outcomes := b.Publish(t.Context(), newEvents("a", 3))(ctx)
	b.want(outcomes, "3 unknown")
	if r := outcomes[0].Reason; r != "sent, but no confirm came: the relay is stopping" {
		t.Error(r)
	}
}

// One caller waits for room in the write buffer, and others give up meanwhile.
func TestEndOfOneContextAffectsNoOtherCall(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	proxy := stacktest.NewProxy(t, url)
	b := start(t, options(proxy.URL+slowHeartbeat))
	declareQueue(t, openChannel(t, url), "all", "outbox", "#", map[string]any{"x-max-length": 0})
	payload := make([]byte, 100_000)
	large := func() []event.Event {
		events := newEvents("a", 600)
		for i := range events {
			events[i].Payload = payload
		}
		return events
	}
	proxy.Stall()
	published := make(chan Await, 1)
	go func() { published <- b.Publish(t.Context(), large()) }()
	stacktest.Eventually(t, "a call can send nothing", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		return countVerdicts(b.Publish(ctx, large())(ctx)) == "600 unsent"
	})
	if len(published) > 0 {
		t.Error("the write buffer has taken 60 MB")
	}
	proxy.Resume(t)
	b.want(stacktest.Await(t, published, "Publish returns")(t.Context()), "600 acked")
	b.wantLogged("lost the connection", 0)
}

func TestDeniedConnections(t *testing.T) {
	t.Parallel()
	right, err := url.Parse(stacktest.NewVhost(t))
	if err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct {
		spoil func(*url.URL)
		parts []string
	}{
		"wrong password": {
			func(u *url.URL) { u.User = url.UserPassword(u.User.Username(), "s3cret-word") },
			[]string{`user "guest" is denied access`, "not allowed"},
		},
		"missing vhost": {func(u *url.URL) { u.Path = "/missing" }, []string{`vhost "missing`, "530 NOT_ALLOWED"}},
	} {
		t.Run(name, func(t *testing.T) {
			wrong := *right
			test.spoil(&wrong)
			b := run(t, options(wrong.String()))
			r := b.denial()
			for _, part := range test.parts {
				if !strings.Contains(r, part) {
					t.Errorf("%s is not in %s", part, r)
				}
			}
			if text := r + b.logs.String(); strings.Contains(text, "s3cret") {
				t.Error(text)
			}
		})
	}
}
