package publisher

import (
	"fmt"
	neturl "net/url"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// startWithStuckQueue starts a publisher, and binds the queues "fine" and "stuck" by their names. The process of the queue "stuck" is
// suspended until the test ends, so that this queue confirms nothing. If it is a quorum queue, RabbitMQ then handles no more messages of a
// channel that has published to it. If it is a classic queue, RabbitMQ goes on for a while.
func startWithStuckQueue(t *testing.T, queueType string) *fixture {
	t.Helper()
	url := stacktest.NewVhost(t)
	b, _ := startWithStuckQueueAt(t, url, url, queueType)
	return b
}

// startWithStuckQueueAt is like startWithStuckQueue, but the publisher connects to the URL publishers. The function wake resumes the
// process of the queue.
func startWithStuckQueueAt(t *testing.T, url, publishers, queueType string) (_ *fixture, wake func()) {
	t.Helper()
	o := options(publishers)
	o.ConfirmTimeout = time.Second
	b, ch := start(t, o), openChannel(t, url)
	declareQueue(t, ch, "fine", "outbox", "fine", nil)
	if _, err := ch.QueueDeclare("stuck", true, false, false, false, amqp.Table{amqp.QueueTypeArg: queueType}); err != nil {
		t.Fatal(err)
	}
	if err := ch.QueueBind("stuck", "stuck.#", "outbox", false, nil); err != nil {
		t.Fatal(err)
	}
	process := func(verb string) {
		stacktest.Rabbitmqctl(t, "eval", fmt.Sprintf(`{ok, Q} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"%s">>, queue, <<"stuck">>)),
			ok = sys:%s(amqqueue:get_pid(Q)).`, b.vhost, verb))
	}
	process("suspend")
	wake = sync.OnceFunc(func() { process("resume") })
	t.Cleanup(wake)
	return b, wake
}

// If a connection limit allows only the relay's own connection, the relay still notices that a stuck queue works again, and the log names
// the cause of the delay.
func TestStuckQueueWithoutASecondConnection(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, wake := startWithStuckQueueAt(t, url, withOneConnection(t, url), amqp.QueueTypeQuorum)
	events := newEvents("fine", 10)
	events[0].Type = "stuck"
	b.publishUntil(events, 1, "9 acked")
	stacktest.Eventually(t, "the limit is logged", func() bool { return strings.Contains(b.logs.String(), "denies a second connection") })
	wake()
	b.publishUntil(events[:1], 0, "1 acked")
}

// withOneConnection returns url with a new user, who may have only one connection.
func withOneConnection(t *testing.T, url string) string {
	t.Helper()
	u, err := neturl.Parse(url)
	if err != nil {
		t.Fatal(err)
	}
	user := strings.TrimPrefix(u.Path, "/")
	eval := func(expression string) { stacktest.Rabbitmqctl(t, "eval", fmt.Sprintf(expression, user)) }
	eval(`ok = rabbit_auth_backend_internal:add_user(<<"%s">>, <<"secret">>, <<"test">>).`)
	t.Cleanup(func() { eval(`ok = rabbit_auth_backend_internal:delete_user(<<"%s">>, <<"test">>).`) })
	stacktest.SetPermissions(t, url, user, ".*")
	eval(`ok = rabbit_auth_backend_internal:set_user_limits(<<"%s">>, <<"{\"max-connections\": 1}">>, <<"test">>).`)
	u.User = neturl.UserPassword(user, "secret")
	return u.String()
}

// publishUntil publishes the events, and repeats this for those that are Unsent or Unknown, as the relay does. It returns when
// countVerdicts returns tallied for the events whose index is at least from.
func (b *fixture) publishUntil(events []event.Event, from int, tallied string) {
	b.tb.Helper()
	outcomes := make([]event.Outcome, len(events))
	stacktest.Eventually(b.tb, tallied, func() bool {
		b.await(b.Ready(), "ready")
		var open []int
		var part []event.Event
		for i, o := range outcomes {
			if o.Verdict <= event.Unknown {
				open, part = append(open, i), append(part, events[i])
			}
		}
		for i, o := range b.publish(part...) {
			outcomes[open[i]] = o
		}
		return countVerdicts(outcomes[from:]) == tallied
	})
}

// One event goes to a stuck queue, and RabbitMQ denies another one.
func TestStuckQueueHidesNoGuiltyEvent(t *testing.T) {
	t.Parallel()
	b := startWithStuckQueue(t, amqp.QueueTypeClassic)
	events := newEvents("fine", 10)
	events[0].Type, events[1].Exchange = "stuck", new("nowhere")
	b.publishUntil(events, 1, "8 acked, 1 refused")
}

// With a large batch for a stuck queue, RabbitMQ stops reading before all events are sent, and so before the confirm timeout begins.
func TestStuckQueueThatFillsTheSocket(t *testing.T) {
	t.Parallel()
	b := startWithStuckQueue(t, amqp.QueueTypeClassic)
	const many = 5000
	events := append(newEvents("stuck", many), newEvents("fine", 10)...)
	for i := range many {
		events[i].Payload = make([]byte, 12_000)
	}
	b.publishUntil(events, many, "10 acked")
}

// A stuck queue costs one connection and a few channels, however many routing keys lead to it. After that, healthy events of the same
// exchange are not repeated, even if each has a new routing key.
func TestStuckQueueOfManyRoutingKeys(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, wake := startWithStuckQueueAt(t, url, url, amqp.QueueTypeQuorum)
	ch := openChannel(t, url)
	declareQueue(t, ch, "healthy", "outbox", "healthy.#", nil)
	declareQueue(t, ch, "neighbour", "outbox", "stuck.#", nil)
	b.want(b.publish(newEvents("stuck", 1)...), "1 unknown")
	const rounds, stuck, healthy = 10, 300, 50
	for range rounds {
		b.publishUntil(withOwnKeys(append(newEvents("stuck", stuck), newEvents("healthy", healthy)...)), stuck, "50 acked")
	}
	if n := queueLength(t, ch, "healthy"); n > (rounds+1)*healthy { // on a busy machine a healthy probe can be overdue
		t.Errorf("%d messages for %d healthy events", n, rounds*healthy)
	}
	b.wantLogged("lost the connection", 1)
	b.wantLogged("gives no confirms", 1)
	wake()
	b.publishUntil(withOwnKeys(newEvents("stuck", 1)), 0, "1 acked")
	sessions := strings.Count(b.logs.String(), "connected")
	if n := queueLength(t, ch, "neighbour"); n > sessions*maxProbes/probeShare {
		t.Errorf("%d probes in %d sessions", n, sessions)
	}
}

// Routing keys of one event type may lead to different queues, and many types to the same queue.
func TestStuckQueueOfManyTypes(t *testing.T) {
	t.Parallel()
	b := startWithStuckQueue(t, amqp.QueueTypeQuorum)
	const types = 50
	events := newEvents("", 2*types)
	for i := range types {
		events[i].Type = fmt.Sprint("stuck.", i)
		events[types+i].Type, events[types+i].RoutingKey = events[i].Type, new("fine")
	}
	b.publishUntil(events, types, "50 acked")
	b.wantLogged("lost the connection", 1)
}

// An operator may discard an event that waits. So the publisher must not keep it in order to try the queue with it later.
func TestOnlyClaimedEventsAreSent(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, wake := startWithStuckQueueAt(t, url, url, amqp.QueueTypeClassic)
	b.breaker.suspect(nil, destination{"outbox", "stuck"}, errConfirmTimeout)
	b.want(b.publish(newEvents("stuck", 100)...), "99 unsent, 1 unknown")
	wake()
	stacktest.Await(t, b.RetryRequests(), "the publisher asks for an event")
	b.stop()
	if n := queueLength(t, openChannel(t, url), "stuck"); n != 1 {
		t.Errorf("%d events were sent", n)
	}
}

func withOwnKeys(events []event.Event) []event.Event {
	for i := range events {
		events[i].RoutingKey = new(events[i].Type + "." + events[i].ID.String())
	}
	return events
}

func (b *fixture) wantLogged(text string, times int) {
	b.tb.Helper()
	if n := strings.Count(b.logs.String(), text); n != times {
		b.tb.Errorf("%q was logged %d times, want %d", text, n, times)
	}
}

func TestHeldDestinationsAreTriedInTurn(t *testing.T) {
	t.Parallel()
	b := startWithStuckQueue(t, amqp.QueueTypeClassic)
	b.breaker.suspect(nil, destination{"outbox", "stuck"}, errConfirmTimeout)
	const many = 100
	b.publishUntil(append(newEvents("stuck", many), newEvents("fine", 1)...), many, "1 acked")
}

// The publisher declares a deleted exchange again when it reconnects. It notices that the exchange is missing only if it publishes a test
// event.
func TestHeldDestinationWhoseExchangeIsDeleted(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(url)), openChannel(t, url)
	b.breaker.suspect(nil, destination{"outbox", "a"}, errConfirmTimeout)
	if err := ch.ExchangeDelete("outbox", false, false); err != nil {
		t.Fatal(err)
	}
	b.publishUntil(newEvents("a", 1), 0, "1 returned")
}

// Denied events close the main channel at most once, and only if their exchange has worked before. After that nothing is repeated.
func TestTrickleOfDeniedEvents(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		spoil  func(*event.Event)
		losses int
	}{
		"mistyped exchange":      {func(e *event.Event) { e.Exchange = new("typo") }, 0},
		"each a new wrong name":  {func(e *event.Event) { e.Exchange = new(e.ID.String()) }, 0},
		"internal exchange":      {func(e *event.Event) { e.Exchange = new("amq.rabbitmq.trace") }, 0},
		"deleted exchange":       {func(e *event.Event) { e.Exchange = new("deleted") }, 1},
		"forbidden routing keys": {func(e *event.Event) { e.RoutingKey = new("b." + e.ID.String()) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := stacktest.NewVhost(t)
			b, ch := start(t, options(url)), openChannel(t, url)
			declareQueue(t, ch, "all", "outbox", "#", nil)
			if name == "forbidden routing keys" {
				stacktest.Rabbitmqctl(t, "set_topic_permissions", "-p", b.vhost, "guest", "outbox", "^a", ".*")
			}
			if err := ch.ExchangeDeclare("deleted", "topic", false, false, false, false, nil); err != nil {
				t.Fatal(err)
			}
			first := newEvents("a", 2)
			first[0].Exchange = new("deleted")
			b.want(b.publish(first[0]), "1 returned")
			if err := ch.ExchangeDelete("deleted", false, false); err != nil {
				t.Fatal(err)
			}
			test.spoil(&first[1])
			b.publishUntil(first[1:], 0, "1 refused")
			for range 30 {
				events := newEvents("a", 21)
				test.spoil(&events[10])
				b.publishUntil(events, 0, "20 acked, 1 refused")
			}
			if n := queueLength(t, ch, "all"); n > 600+test.losses { // on a busy machine the healthy probe can be overdue
				t.Errorf("%d messages for 600 events", n)
			}
			b.wantLogged("lost the connection", test.losses)
		})
	}
}

// Each denial costs a channel, so most events of a crowd have to wait. That does not keep other types from using a new exchange.
func TestThousandsOfWrongExchanges(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(url)), openChannel(t, url)
	declareQueue(t, ch, "all", "amq.topic", "#", nil)
	const wrong = 5000
	events := append(newEvents("wrong", wrong), newEvents("healthy", 100)...)
	for i := range events {
		if events[i].Exchange = new("amq.topic"); i < wrong {
			events[i].Exchange = new(fmt.Sprint("wrong-", i))
		}
	}
	outcomes := b.publish(events...)
	b.want(outcomes[wrong:], "100 acked")
	channels := 0
	for _, o := range outcomes[:wrong] {
		if o.Verdict == event.ClosedChannel {
			channels++
		} else if o.Verdict != event.Unsent || o.Destination == "" {
			t.Fatal(o)
		}
	}
	if channels < maxDenials || channels > wrong/5 {
		t.Errorf("%d channels were closed", channels)
	}
	if r := stacktest.Await(t, b.RetryRequests(), "the next events are requested"); r.Destination != overflowList {
		t.Error(r)
	}
	b.wantLogged("lost the connection", 0)
}

// If RabbitMQ closes the whole connection because of an event, only that event pays. Here its headers exceed the frame size.
func TestEventThatClosesTheConnection(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	if got := countVerdicts(closeConnectionByEvent(t, url, url)); got != "9 acked, 1 impossible" {
		t.Error(got)
	}
}

func TestEventThatClosesTheOnlyConnection(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	for i, o := range closeConnectionByEvent(t, url, withOneConnection(t, url)) {
		if (o.Verdict == event.ClosedChannel) != (i == 5) || o.Verdict == event.Unsendable {
			t.Error(i, o)
		}
	}
}

// closeConnectionByEvent publishes ten events until the one with index 5, which closes the connection, has a verdict.
func closeConnectionByEvent(t *testing.T, url, publishers string) []event.Outcome {
	t.Helper()
	b, ch := start(t, options(publishers)), openChannel(t, url)
	declareQueue(t, ch, "all", "outbox", "#", nil)
	events := newEvents("a", 10)
	events[5].Headers = []byte(`{"a":"` + strings.Repeat("x", 140_000) + `"}`)
	var outcomes []event.Outcome
	stacktest.Eventually(t, "the event is found", func() bool {
		b.publishMu.Lock()
		s := b.session.Load()
		if s != nil && s.frameMax != 0 {
			s.frameMax = 0 // so that the publisher does not notice the size
		}
		b.publishMu.Unlock()
		if s == nil || s.isLost() {
			return false
		}
		outcomes = b.publish(events...)
		return outcomes[5].Verdict > event.Unknown
	})
	if outcomes[5].Code != amqp.FrameError {
		t.Error(outcomes[5])
	}
	return outcomes
}
