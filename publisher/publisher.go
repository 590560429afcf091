// Package publisher publishes events to RabbitMQ, and returns the outcome of each. It manages the connection, waits for the confirms, and
// interprets RabbitMQ's errors. It does not use the outbox table. The relay decides what to do with an outcome.
//
// Contract:
//
//   - Acked means that RabbitMQ confirmed the message and routed it to at least one queue, or that a delayed exchange keeps it.
//     If Event.Mandatory is false, it means only that RabbitMQ confirmed the message.
//   - Returned, ClosedChannel and Unsendable mean that the event or its destination is the cause of the failure. A lost connection, an
//     alarm, a missing configured exchange or a slow RabbitMQ leads to Unsent or Unknown, and a queue that rejects messages leads to
//     Nacked.
//   - Run keeps one connection for Publish, and reconnects after failures. One call of Publish sends each event at most once.
//   - Publish never waits for a confirm. While RabbitMQ blocks publishers (connection.blocked), Publish sends nothing.
//   - If an exchange or a queue is missing, forbidden, full or silent, a circuit breaker keeps it from delaying other events. The caller has
//     to follow Outcome.RetryAfter and RetryRequests, and to set Event.WaitedFor and Event.Nacked.
//
// Messages keep the order of the events only within one call of Publish, and only if there is no failure and their exchange is known to
// work. About 1 MiB, or one larger message, is buffered in memory before it is written to the connection.
//
// A session is a connection with its channels. Publish sends events on the main session, which is usually the only one. More sessions are
// open while an old one waits for its last confirms, and to find an event because of which RabbitMQ closes connections. Besides the
// goroutine that calls Run, there are four for each session, and one for each probe.
package publisher

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
)

// Options configure a Publisher. New does not check all of them, because package config has already checked the values from users.
type Options struct {
	// URLs returns the AMQP URLs of the RabbitMQ nodes (amqp:// or amqps://), which are tried in turn. It is called before each attempt to
	// connect, so that it can return a new password.
	URLs func() ([]string, error)

	// Names of the files for TLS, which only amqps URLs use. If a name is empty, the URL's parameter cacertfile, certfile or keyfile is
	// used instead. Without a CA file the system's CAs are trusted.
	CAFile, CertFile, KeyFile string

	// Exchange is the name of the exchange for events that have none of their own. "" is AMQP's default exchange, where the routing key is
	// the name of a queue.
	Exchange string
	// ExchangeType is the type, such as topic, with which the relay declares Exchange as a durable exchange. If ExchangeType is empty, the
	// relay does not declare the exchange, so it must exist.
	ExchangeType string
	// DelayedExchanges names the exchanges of the type x-delayed-message, which a plugin adds. They return each message that they keep for
	// later. So a message with the header x-delay that one of them returns is Acked.
	DelayedExchanges []string
	// RoutingKey is the template of the routing key for events that have none of their own. It can use .EventType, .AggregateType,
	// .AggregateID, .ID, .Sequence and .Outbox, for example "{{.AggregateType}}.{{.EventType}}". "" means "{{.EventType}}".
	RoutingKey     string
	ConfirmTimeout time.Duration // how long RabbitMQ may take to confirm an event
	MaxInFlight    int           // maximum number of events that were sent and have no outcome yet; Publish does not send more
	Instance       string        // the name of the connection in RabbitMQ's management pages
	Logger         *slog.Logger
}

// Publisher publishes events to RabbitMQ. Use New to create one. Run may be called only once. Any goroutine may call the
// other methods.
type Publisher struct {
	opts       Options
	routingKey routingKeyFunc
	builder    *messageBuilder // converts events to messages; hold publishMu while you call its method build
	breaker    *breaker

	session          atomic.Pointer[session] // the main session, on which Publish sends events; nil if there is no connection
	nextEndpoint     atomic.Int64            // index of the URL to try first: the one that worked last, or the next one after a failure
	exchangeDenied   atomic.Bool             // whether RabbitMQ has denied a message for Options.Exchange, and may still do so
	newSessionNeeded chan struct{}           // receives a value when the main session should be replaced
	goroutines       sync.WaitGroup          // all goroutines that Run waits for
	publishMu        sync.Mutex              // held while Publish sends events, because the builder can build only one message at a time
	isStopped        bool                    // whether Run is ending, so that no probe may be started; guarded by publishMu

	connectionLimitLog throttle.Throttle

	mu    sync.Mutex
	state State
	vhost string        // of the latest main session; "" if there was none yet
	ready chan struct{} // closed while events can be published
}

// State is the state of the connection, for readiness and metrics.
type State struct {
	Connected bool
	Blocked   bool   // whether RabbitMQ blocks publishers (connection.blocked), for example because its disk is full
	Reason    string // why there is no connection, or why RabbitMQ blocks publishers
}

// ready reports whether events can be published.
func (s State) ready() bool { return s.Connected && !s.Blocked }

// Await waits for the outcomes of the events of one call of Publish, and returns them in the order of these events. If ctx is done first,
// events without a confirm have the outcome Unknown. Call the Await of each Publish exactly once. Any goroutine may do so, and several
// calls may wait at the same time.
type Await = func(ctx context.Context) []event.Outcome

// New returns a Publisher that is not connected yet. It returns an error if a URL, a file for TLS or the routing key template is wrong.
func New(o Options) (*Publisher, error) {
	p := &Publisher{
		opts: o, state: State{Reason: "not connected yet"}, ready: make(chan struct{}), breaker: newBreaker(o.Exchange, o.Logger),
		newSessionNeeded: make(chan struct{}, 1),
	}
	endpoints, err := o.readEndpoints()
	for i, ep := range endpoints {
		if ep.uri.Scheme != "amqps" {
			continue
		}
		if _, tlsErr := o.tlsConfig(ep.uri); tlsErr != nil {
			err = errors.Join(err, fmt.Errorf("URL number %d: %w", i+1, tlsErr))
		}
	}
	var keyErr error
	if p.routingKey, keyErr = parseRoutingKey(o.RoutingKey); keyErr != nil {
		err = errors.Join(err, fmt.Errorf("routing key template: %w", keyErr))
	}
	if err != nil {
		return nil, err
	}
	p.builder = newMessageBuilder(o.Exchange, p.routingKey)
	return p, nil
}

// State returns the current state. Any goroutine may call it.
func (p *Publisher) State() State {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state
}

// Ready returns a channel that is closed as soon as RabbitMQ is connected and does not block publishers.
func (p *Publisher) Ready() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ready
}

// Routing returns the settings that decide where events go, with the vhost of the latest connection. It returns nil if there was no
// connection yet. Any goroutine may call it.
func (p *Publisher) Routing() *event.Routing {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.vhost == "" {
		return nil
	}
	return &event.Routing{Vhost: p.vhost, Exchange: p.opts.Exchange, RoutingKey: normalizeRoutingKey(p.opts.RoutingKey)}
}

// Destination returns the exchange and the routing key that an event is published with. Any goroutine may call it.
func (p *Publisher) Destination(e *event.Event) (exchange, routingKey string) {
	dest, _ := p.builder.resolveDestination(e) // ignore an error in the routing key template, because the event's outcome contains it
	return dest.exchange, dest.routingKey
}

// Publish sends events without waiting for their confirms. When ctx is done, the connection is lost, or RabbitMQ blocks publishers, Publish
// stops, and the remaining events have the outcome Unsent. Events that have to wait for a probe are sent by Await. Do not change the
// events until Await has returned.
func (p *Publisher) Publish(ctx context.Context, events []event.Event) Await {
	p.publishMu.Lock()
	defer p.publishMu.Unlock()
	s := p.session.Load()
	if s == nil {
		outcomes := slices.Repeat([]event.Outcome{{Verdict: event.Unsent, Reason: "not connected to RabbitMQ: " + p.State().Reason}}, len(events))
		return func(context.Context) []event.Outcome { return outcomes }
	}
	s.batches.Add(1)
	b := &batch{
		Publisher: p, session: s, events: events,
		outcomes: make([]event.Outcome, len(events)), confirms: make([]*amqp.DeferredConfirmation, len(events)),
	}
	b.send(ctx)
	return func(awaitCtx context.Context) []event.Outcome {
		defer s.batches.Done()
		if len(b.postponed) > 0 {
			b.sendPostponed(ctx, awaitCtx)
		}
		return p.await(awaitCtx, b)
	}
}

// await waits for the outcomes of a batch, tells the breaker, and returns them.
func (p *Publisher) await(ctx context.Context, b *batch) []event.Outcome {
	unconfirmed, cause := b.collectConfirms(ctx)
	for _, i := range unconfirmed {
		b.outcomes[i] = unknownOutcome(cause)
		p.breaker.suspect(&b.events[i], p.builder.destinationOf(&b.events[i]), cause)
	}
	for i, result := range b.probes {
		select {
		case b.outcomes[i] = <-result:
		case <-ctx.Done():
			b.outcomes[i] = unknownOutcome(errStopping)
		}
	}
	p.acceptDelayedMessages(b)
	if p.breaker.recordOutcomes(p.builder, b.events, b.outcomes) {
		p.requestNewSession(b.session)
	}
	return b.outcomes
}
