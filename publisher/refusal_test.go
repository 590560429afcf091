package publisher

import (
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// publishAll publishes the events, and repeats this for Unsent and Unknown ones, as the relay does.
func (b *fixture) publishAll(events []event.Event) []event.Outcome {
	b.tb.Helper()
	outcomes := make([]event.Outcome, len(events))
	open := make([]int, len(events))
	for i := range open {
		open[i] = i
	}
	for end := time.Now().Add(stacktest.Timeout); len(open) > 0; {
		if time.Now().After(end) {
			b.tb.Fatalf("%d are still unsent", len(open))
		}
		b.await(b.Ready(), "ready")
		part := make([]event.Event, len(open))
		for i, n := range open {
			part[i] = events[n]
		}
		var left []int
		for i, o := range b.publish(part...) {
			outcomes[open[i]] = o
			if o.Verdict <= event.Unknown {
				left = append(left, open[i])
			}
		}
		open = left
	}
	return outcomes
}

func TestOnlyTheGuiltyPays(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(url)), openChannel(t, url)
	declareQueue(t, ch, "all", "outbox", "#", nil)
	if err := ch.ExchangeDeclare("secret", "fanout", false, false, true, false, nil); err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct {
		spoil   func(*event.Event)
		verdict event.Verdict
		reason  string
	}{
		"missing exchange": {
			func(e *event.Event) { e.Exchange = new("nowhere") }, event.ClosedChannel,
			`there is no such exchange: exchange "nowhere" in vhost "` + b.vhost + `" (404 NOT_FOUND`,
		},
		"internal exchange": {
			func(e *event.Event) { e.Exchange = new("secret") }, event.ClosedChannel, `no permission to publish to exchange "secret"`,
		},
		"over-long routing key": {
			func(e *event.Event) { e.RoutingKey = new(strings.Repeat("é", 128)) }, event.Unsendable, "has 256 bytes",
		},
		"headers over frame_max": {
			func(e *event.Event) { e.Headers = []byte(`{"a":"` + strings.Repeat("x", 131072) + `"}`) }, event.Unsendable,
			"(frame_max)",
		},
		"CC is no array": {
			func(e *event.Event) { e.Headers = []byte(`{"CC":"x"}`) }, event.Unsendable, "only an array",
		},
	} {
		t.Run(name, func(t *testing.T) {
			events := newEvents("a", 1000)
			test.spoil(&events[303])
			outcomes := b.publishAll(events)
			b.want(outcomes, "999 acked, 1 "+test.verdict.String())
			if o := outcomes[303]; o.Verdict != test.verdict || !strings.Contains(o.Reason, test.reason) {
				t.Error(o)
			}
		})
	}
}

func TestManyMissingExchanges(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(url)), openChannel(t, url)
	declareQueue(t, ch, "all", "outbox", "#", nil)
	events := newEvents("a", 300)
	for i := range events {
		switch i % 3 {
		case 1:
			events[i].Exchange = new("nowhere")
		case 2:
			events[i].Exchange = new("never")
		}
	}
	b.want(b.publishAll(events), "100 acked, 200 refused")
}

// Events that can never be sent are not sent at all, so RabbitMQ does not close the connection because of them.
func TestImpossibleLeavesTheConnectionAlone(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	proxy := stacktest.NewProxy(t, url)
	b, ch := start(t, options(proxy.URL)), openChannel(t, url)
	accepted := proxy.Accepted()
	declareQueue(t, ch, "all", "outbox", "#", nil)
	events := newEvents("a", 6)
	events[0].RoutingKey = new(strings.Repeat("é", 128))
	events[1].RoutingKey = new(strings.Repeat("k", 255))
	events[2].AggregateID = strings.Repeat("k", 256)
	events[3].Headers = []byte(`{"` + strings.Repeat("k", 256) + `":1}`)
	events[4].Headers = []byte(`[1]`)
	b.want(b.publish(events...), "2 acked, 4 impossible")
	b.want(b.publish(newEvents("a", 1)...), "1 acked")
	if n := proxy.Accepted() - accepted; n != 0 {
		t.Error("more connections: ", n)
	}
}

// RabbitMQ must accept every message that the publisher accepts.
func TestOddEvents(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	proxy := stacktest.NewProxy(t, url)
	b, ch := start(t, options(proxy.URL)), openChannel(t, url)
	accepted := proxy.Accepted()
	declareQueue(t, ch, "all", "outbox", "#", nil)
	texts := []string{"", " ", "a.b", "#", "*", "é\u2028", "\x00", "\xff\xfe", "'", strings.Repeat("漢", 85)}
	headers := []string{
		"", "null", "{}", `{"":""}`, `{"CC":["x",1,null],"BCC":[]}`, `{"x-death":[1],"x-delay":"a","x-match":{}}`,
		`{"a":[1,[2.5,{"b":[]}],"é",1e999,-0.0,true,null]}`, `{"content_type":{"a":{}},"$":18446744073709551616}`,
		`{"deep":` + strings.Repeat("[", maxHeaderDepth) + strings.Repeat("]", maxHeaderDepth) + `}`,
	}
	times := []time.Time{{}, time.Unix(-1, 0), time.Unix(0, 0), time.Now(), time.Unix(1<<60, 0)}
	events := newEvents("a", len(texts)*len(headers)*len(times))
	for i := range events {
		pick := func(n int) string { return texts[(i+n)%len(texts)] }
		e := &events[i]
		e.Type, e.AggregateType, e.AggregateID, e.ContentType, e.RoutingKey = pick(0), pick(1), pick(2), pick(3), new(pick(4))
		e.Headers, e.CreatedAt = []byte(headers[i%len(headers)]), times[i%len(times)]
		e.Sequence, e.Attempt, e.Payload = -int64(i), -i, []byte(pick(5))
	}
	b.want(b.publish(events...), "450 acked")
	if n := proxy.Accepted() - accepted; n != 0 {
		t.Error("more connections: ", n)
	}
}

func TestConfiguredExchangeDeletedHeals(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(url)), openChannel(t, url)
	if err := ch.ExchangeDelete("outbox", false, false); err != nil {
		t.Fatal(err)
	}
	for _, o := range b.publish(newEvents("a", 100)...) {
		if o.Verdict != event.Unknown && o.Verdict != event.Unsent && o.Verdict != event.Returned {
			t.Fatal(o)
		}
	}
	stacktest.Eventually(t, "declared again", func() bool { return b.publish(newEvents("a", 1)...)[0].Verdict == event.Returned })
	declareQueue(t, ch, "all", "outbox", "#", nil)
	b.want(b.publishAll(newEvents("a", 100)), "100 acked")
}

// The relay does not declare the exchange if no type is configured, so it waits until somebody else does.
func TestConfiguredExchangeMissing(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	o := options(url)
	o.ExchangeType = ""
	b, ch := run(t, o), openChannel(t, url)
	stacktest.Eventually(t, "the error is logged", func() bool { return strings.Contains(b.logs.String(), "does not exist") })
	if r := b.denial(); !strings.Contains(r, `exchange "outbox" in vhost "`+b.vhost+`" does not exist`) ||
		!strings.Contains(r, "--exchange-type") {
		t.Error(r)
	}
	b.want(b.publish(newEvents("a", 2)...), "2 unsent")
	if err := ch.ExchangeDeclare("outbox", "fanout", true, false, false, false, nil); err != nil {
		t.Fatal(err)
	}
	b.await(b.Ready(), "ready")
}

func TestPermissionLostAndGranted(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(url)), openChannel(t, url)
	declareQueue(t, ch, "all", "outbox", "#", nil)
	stacktest.SetPermissions(t, url, "guest", "^nothing$")
	// RabbitMQ caches permissions for each channel, so it may refuse the exchange only after some messages.
	events := newEvents("a", 5)
	var outcomes []event.Outcome
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the last outcomes: %+v", outcomes)
		}
	})
	stacktest.Eventually(t, "refused", func() bool {
		outcomes = b.publish(events...)
		for _, o := range outcomes {
			switch o.Verdict {
			case event.Unknown, event.Unsent, event.Acked:
			default:
				t.Fatal(o)
			}
		}
		return !b.State().Connected
	})
	stacktest.Eventually(t, "connecting fails", func() bool { return strings.HasPrefix(b.State().Reason, "connecting to RabbitMQ") })
	b.wantLogged("RabbitMQ denies the configured exchange", 1)
	stacktest.SetPermissions(t, url, "guest", ".*")
	stacktest.Eventually(t, "accepted", func() bool {
		b.await(b.Ready(), "ready")
		return b.publish(newEvents("a", 1)...)[0].Verdict == event.Acked
	})
	b.wantLogged("connected to RabbitMQ", 2)
}

// If the permission for a routing key is missing, only this event fails, even if it is for the configured exchange.
func TestTopicPermission(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	b, ch := start(t, options(url)), openChannel(t, url)
	declareQueue(t, ch, "all", "outbox", "#", nil)
	stacktest.Rabbitmqctl(t, "set_topic_permissions", "-p", b.vhost, "guest", "outbox", "^a", ".*")
	events := newEvents("a", 2001)
	events[5].Type = "b"
	began := time.Now()
	outcomes := b.publishAll(events)
	t.Log("took", time.Since(began))
	b.want(outcomes, "2000 acked, 1 refused")
	closings := strings.Count(b.logs.String(), "closed the channel")
	b.want(b.publish(events[5]), "1 refused") // its next attempt is alone at once
	b.wantLogged("closed the channel", closings)
	b.want(b.publishAll(newEvents("b', backend rabbit_auth_backend_oauth2 returned an error", 1)), "1 refused") // imitates an expired token
	b.wantLogged("lost the connection", 0)
	if r := outcomes[5].Reason; !strings.Contains(r, `no permission to publish to exchange "outbox" with routing key "b"`) {
		t.Error(r)
	}
}

func TestProbeReconnectsIfTheTokenHasExpired(t *testing.T) {
	t.Parallel()
	b := start(t, options(stacktest.NewVhost(t)))
	const reason = "ACCESS_REFUSED - access to exchange 'outbox' in vhost '/' refused for user 'relay', " +
		"backend rabbit_auth_backend_oauth2 returned an error: Provided JWT token has expired"
	b.handleProbeResult(b.currentSession(), &amqp.Error{Code: amqp.AccessRefused, Reason: reason, Server: true, Recover: true})
	if refusal := b.Node().Refusal; refusal != "" {
		t.Fatal("the exchange is blamed: ", refusal)
	}
	stacktest.Eventually(t, "connected again", func() bool { return strings.Count(b.logs.String(), "connected to RabbitMQ") == 2 })
	b.wantLogged("its token has expired", 1)
}

func TestExchangeOfAnotherType(t *testing.T) {
	t.Parallel()
	url := stacktest.NewVhost(t)
	if err := openChannel(t, url).ExchangeDeclare("outbox", "fanout", true, false, false, false, nil); err != nil {
		t.Fatal(err)
	}
	b := run(t, options(url))
	r := b.denial()
	for _, part := range []string{`exchange "outbox"`, "topic", "--exchange-type", "inequivalent arg 'type'"} {
		if !strings.Contains(r, part) {
			t.Errorf("%s is not in %s", part, r)
		}
	}
}
