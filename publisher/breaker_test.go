package publisher

import (
	"fmt"
	"log/slog"
	neturl "net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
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
	b, wake := startWithStuckQueueAt(t, url, u.String(), amqp.QueueTypeQuorum)
	events := newEvents("fine", 10)
	events[0].Type = "stuck"
	b.publishUntil(events, 1, "9 acked")
	wake()
	b.publishUntil(events[:1], 0, "1 acked")
	if !strings.Contains(b.logs.String(), "denies a second connection") {
		t.Error(b.logs)
	}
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

// One event goes to a stuck queue, and because of another one RabbitMQ closes the channel before the confirm timeout. findFaultyEvent then
// sends the event for the stuck queue first, and gets no confirm.
func TestStuckQueueHidesNoGuiltyEvent(t *testing.T) {
	t.Parallel()
	b := startWithStuckQueue(t, amqp.QueueTypeClassic)
	events := newEvents("fine", 10)
	events[0].Type, events[1].Exchange = "stuck", ptr("nowhere")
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

// All destinations that lead to a stuck queue are found at the same time. One after another, each would delay all events by the confirm
// timeout.
func TestStuckQueueOfManyRoutingKeys(t *testing.T) {
	t.Parallel()
	b := startWithStuckQueue(t, amqp.QueueTypeQuorum)
	events := newEvents("fine", maxIsolatedSessions+1)
	for i := range maxIsolatedSessions {
		events[i].Type = fmt.Sprint("stuck.", i)
	}
	b.publishUntil(events, maxIsolatedSessions, "1 acked")
}

func TestHeldDestinationsAreTriedInTurn(t *testing.T) {
	t.Parallel()
	b := startWithStuckQueue(t, amqp.QueueTypeClassic)
	for _, key := range []string{"stuck", "fine"} {
		b.breakers.openUnresponsive(destination{"outbox", key})
	}
	const many = 100
	b.publishUntil(append(newEvents("stuck", many), newEvents("fine", 1)...), many, "1 acked")
}

// The publisher declares a deleted exchange again when it reconnects. It notices that the exchange is missing only if it publishes a test
// event.
func TestHeldDestinationWhoseExchangeIsDeleted(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(url)), openChannel(t, url)
	b.breakers.openUnresponsive(destination{"outbox", "a"})
	if err := ch.ExchangeDelete("outbox", false, false); err != nil {
		t.Fatal(err)
	}
	b.publishUntil(newEvents("a", 1), 0, "1 returned")
}

// Many routing keys may lead to a queue that rejects messages, with an event or two for each. When the queue accepts one event, the
// publisher asks for one waiting event of each other routing key, and for more and more events of the same one.
func TestOneThatIsTakenLetsOthersFollow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		br, m := newBreakers(slog.New(slog.DiscardHandler)), newMessageBuilder("outbox", func(e *event.Event) (string, error) { return e.Type, nil })
		events := []event.Event{newEvents("a", 1)[0], newEvents("b", 1)[0], newEvents("c", 1)[0]}
		answer := func(e event.Event, verdict event.Verdict) (called string) {
			br.recordOutcomes(m, []event.Event{e}, []event.Outcome{{Verdict: verdict}})
			for len(br.retryRequests) > 0 {
				w := <-br.retryRequests
				_, key, _ := strings.Cut(w.Destination, "/")
				called += fmt.Sprint(key, w.Limit, " ")
			}
			return called
		}
		for _, e := range events {
			if called := answer(e, event.Nacked); called != "" {
				t.Errorf("a rejected event makes %s due", called)
			}
		}
		time.Sleep(time.Second)
		if called := answer(events[0], event.Acked); called != "b1 c1 a2 " && called != "c1 b1 a2 " {
			t.Errorf("the first accepted event makes %s due", called)
		}
		if called := answer(events[0], event.Acked); called != "a4 " {
			t.Errorf("the second makes %s due", called)
		}
		time.Sleep(minAcceptingTime)
		br.removeUnneeded()
		if w := <-br.retryRequests; w.Limit != 0 || len(br.open) != 2 {
			t.Errorf("in the end %+v is due, and %d breakers are open", w, len(br.open))
		}
		time.Sleep(unusedTimeout)
		if br.removeUnneeded(); len(br.open) != 0 {
			t.Errorf("%d breakers are open although no event comes", len(br.open))
		}
	})
}

// If another relay has sent the events of an unresponsive destination, the breaker stays open. A later event must not wait for long because
// the breaker has been open for long.
func TestHoldIsNoLongerThanItsEventsHaveWaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		br, e, d := newBreakers(slog.New(slog.DiscardHandler)), &newEvents("a", 1)[0], destination{"outbox", "a"}
		br.openUnresponsive(d)
		waited := time.Duration(0)
		for range 12 {
			wait, held := br.mustWait(e, d)
			if want := max(waited/2, time.Second); !held || wait.RetryAfter != want {
				t.Errorf("after %s it has to wait for %s, want %s", waited, wait.RetryAfter, want)
			}
			time.Sleep(wait.RetryAfter)
			waited += wait.RetryAfter
		}
		time.Sleep(time.Hour)
		if wait, _ := br.mustWait(e, d); wait.RetryAfter != time.Second {
			t.Errorf("after an hour without events one has to wait for %s", wait.RetryAfter)
		}
	})
}
