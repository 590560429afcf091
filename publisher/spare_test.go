package publisher

import (
	"fmt"
	neturl "net/url"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// withLimits returns url with a new user, who may have only one connection and ten channels.
func withLimits(t *testing.T, url string) string {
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
	eval(`ok = rabbit_auth_backend_internal:set_user_limits(<<"%s">>, <<"{\"max-channels\": 10, \"max-connections\": 1}">>, <<"test">>).`)
	u.User = neturl.UserPassword(user, "secret")
	return u.String()
}

func TestManyExchangesWithFewChannels(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(withLimits(t, url))), openChannel(t, url)
	const exchanges = 30
	events := newEvents("a", 600)
	for i := range events {
		name := fmt.Sprint("exchange-", i%exchanges)
		if events[i].Exchange = &name; i < exchanges {
			if err := ch.ExchangeDeclare(name, "topic", false, false, false, false, nil); err != nil {
				t.Fatal(err)
			}
			declareQueue(t, ch, "all", name, "#", nil)
		}
	}
	b.want(b.publishAll(events), "600 acked") // on a busy machine some may find no spare channel in time
	if n := queueLength(t, ch, "all"); n != 600 {
		t.Errorf("%d messages for 600 events", n)
	}
	b.wantLogged("lost the connection", 0)
	for i := range events { // now they all share the main channel
		if isRisky, _ := b.history.assess(&events[i], *events[i].Exchange); isRisky {
			t.Fatal(*events[i].Exchange, "needs a spare channel")
		}
	}
}

// Denied events close the main channel at most once, and only if their exchange has worked before. After that nothing is repeated.
func TestTrickleOfDeniedEvents(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		spoil    func(*event.Event)
		closings int
	}{
		"mistyped exchange":     {func(e *event.Event) { e.Exchange = new("typo") }, 0},
		"each a new wrong name": {func(e *event.Event) { e.Exchange = new(e.ID.String()) }, 0},
		"internal exchange":     {func(e *event.Event) { e.Exchange = new("amq.rabbitmq.trace") }, 0},
		"deleted exchange":      {func(e *event.Event) { e.Exchange = new("deleted") }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := stacktest.NewVhost(t)
			b, ch := start(t, options(url)), openChannel(t, url)
			declareQueue(t, ch, "all", "outbox", "#", nil)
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
			b.want(b.publishAll(first[1:]), "1 refused")
			for range 30 {
				events := newEvents("a", 21)
				test.spoil(&events[10])
				b.want(b.publishAll(events), "20 acked, 1 refused")
			}
			if n := queueLength(t, ch, "all"); n != 600 {
				t.Errorf("%d messages for 600 events", n)
			}
			b.wantLogged("closed the channel", test.closings)
			b.wantLogged("lost the connection", 0)
		})
	}
}

func TestThousandsOfWrongExchanges(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(withLimits(t, url))), openChannel(t, url)
	declareQueue(t, ch, "all", "outbox", "#", nil)
	const wrong = 20_000
	events := append(newEvents("wrong", wrong), newEvents("healthy", 100)...)
	for i := range wrong {
		events[i].Exchange = new(fmt.Sprint("wrong-", i))
	}
	outcomes := b.publish(events...)
	b.want(outcomes[wrong:], "100 acked")
	t.Log(countVerdicts(outcomes))
	for _, o := range outcomes[:wrong] {
		if o.Verdict != event.ClosedChannel && (o.Verdict != event.Unsent || o.RetryAfter == 0) {
			t.Fatal(o)
		}
	}
	if n := queueLength(t, ch, "all"); n != 100 {
		t.Errorf("%d messages for 100 events", n)
	}
	b.wantLogged("lost the connection", 0)
}

// Events for a denied exchange get its outcome without being sent, but only for a while.
func TestDenialIsRemembered(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(url)), openChannel(t, url)
	events := newEvents("a", 5000) // far more than the spare channels could try within spareTimeout
	for i := range events {
		events[i].Exchange = new("later")
	}
	stacktest.Eventually(t, "all are refused in one call", func() bool { return countVerdicts(b.publish(events...)) == "5000 refused" })
	if err := ch.ExchangeDeclare("later", "topic", false, false, false, false, nil); err != nil {
		t.Fatal(err)
	}
	stacktest.Eventually(t, "the exchange is tried again", func() bool { return b.publish(events[0])[0].Verdict == event.Returned })
}

// If RabbitMQ closes the whole connection because of an event, only that event pays. Here its headers exceed the frame size.
func TestEventThatClosesTheConnection(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b := start(t, options(withLimits(t, url)))
	declareQueue(t, openChannel(t, url), "all", "outbox", "#", nil)
	events := newEvents("a", 100)
	events[5].Headers = []byte(`{"a":"` + strings.Repeat("x", 140_000) + `"}`)
	var blamed []event.Outcome
	stacktest.Eventually(t, "all events have a verdict", func() bool {
		s := b.currentSession()
		if s == nil {
			return false
		}
		s.frameMax = 1 << 20 // so that the publisher does not notice the size
		var left []event.Event
		for i, o := range b.publish(events...) {
			switch isGuilty := events[i].Headers != nil; {
			case o.Verdict <= event.Unknown, o.Verdict == event.Unsendable && o.Code == 0: // the latter on a newer session than s
				left = append(left, events[i])
			case isGuilty:
				blamed = append(blamed, o)
			case o.Verdict != event.Acked:
				t.Error(o)
			}
		}
		events = left
		return len(left) == 0
	})
	if len(blamed) != 1 || blamed[0].Verdict != event.ClosedChannel || blamed[0].Code != amqp.FrameError {
		t.Error(blamed)
	}
}
