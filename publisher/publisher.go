// Package publisher publishes events to RabbitMQ, and returns the outcome of each. It keeps the connection, waits for the confirms, and
// interprets RabbitMQ's errors. It does not use the outbox table, and plans no retries. Many outboxes can share one Publisher. A Pool also
// keeps them from delaying each other.
//
// # Outcomes
//
//   - Acked means that RabbitMQ confirmed the message and routed it to at least one queue, or that a delayed exchange keeps it.
//     If Event.Mandatory is false, it means only that RabbitMQ confirmed the message.
//   - Returned, ClosedChannel and Unsendable mean that the event or its destination is the cause of the failure. A lost connection, an
//     alarm, a missing configured exchange or a slow RabbitMQ leads to Unsent or Unknown, and a queue that rejects messages leads to
//     Nacked.
//   - If a confirm does not come within Options.ConfirmTimeout, the outcome has TimedOut set, and the Publisher reconnects.
//
// # Channels
//
// A Publisher has one connection with at most eight channels for events. If RabbitMQ denies a message, it closes the channel without saying
// which message it was, and the confirms of the other messages are lost. So events that may be denied are kept apart from the others:
//
//   - Events for the configured exchange, and for exchanges that have confirmed an event, share the main channel.
//   - Events for other exchanges, and the unconfirmed events of a closed main channel, are sent alone on a spare channel. Only an event
//     that was alone is blamed for a closed channel. An event that finds no spare channel soon is handed back.
//   - If an event has closed its channel, or had no confirm when one timed out, events of its type are sent alone until one is confirmed.
//     A quorum queue without a majority blocks the channel that publishes to it. Types that time out even alone take turns on one
//     spare channel (turns.go).
//   - If RabbitMQ denies an exchange, other events for it get the same outcome for a second, without being sent.
//   - If RabbitMQ closes the whole connection because of a message, the unconfirmed events take turns on that shared spare channel.
//     An event is blamed if this happens again during its turn.
//
// Messages keep the order of the events only within one call of Publish, and only on the main channel.
package publisher

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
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
	ProbeInterval  time.Duration // time between two tests whether RabbitMQ would accept events (probe.go); 0 means no tests
	Instance       string        // the name of the connection in RabbitMQ's management pages
	Logger         *slog.Logger
}

// Publisher publishes events to RabbitMQ. Use New to create one. Run may be called only once. Any goroutine may call the
// other methods.
type Publisher struct {
	opts         Options
	router       router
	history      history
	nextEndpoint atomic.Int64 // index of the URL to try first

	// A Pool may set these two functions. The goroutine of Run calls them.
	//
	// onLoss is called when the connection is lost, before the unconfirmed events get their outcomes. It gets the outboxes of these events,
	// the one with the oldest event first. It reports whether any of them has left this Publisher. If so, no event is blamed for the loss.
	onLoss func(outboxes []string) (isSeparated bool)
	// onConnectError is called when an attempt to connect has failed with all URLs.
	onConnectError func(error)

	mu      sync.Mutex
	session *session // nil if there is no connection
	state   State
	node    Node
	ready   chan struct{} // closed while events can be published
}

// State is the state of the connection, for readiness and metrics.
type State struct {
	Connected bool
	Blocked   bool   // whether RabbitMQ blocks publishers (connection.blocked), for example because its disk is full
	Reason    string // why there is no connection, or why RabbitMQ blocks publishers
}

// ready reports whether events can be published.
func (s State) ready() bool { return s.Connected && !s.Blocked }

// Node says to which RabbitMQ a Publisher is connected, or last tried to connect. It contains no secret.
type Node struct {
	Vhost     string
	Addresses []string // host and port of each URL
	Cluster   string   // the name that RabbitMQ gave for its cluster; empty until the first connection
	Refusal   string   // why RabbitMQ would refuse events for the configured exchange; empty if the last probe found no reason
}

// Await sends the events of one call of Publish that need a spare channel, waits for all outcomes, and returns them in the order of the
// events. If ctx is done first, events without a confirm have the outcome Unknown. Call it exactly once, with a context that ends later
// than the one given to Publish.
type Await = func(ctx context.Context) []event.Outcome

// New returns a Publisher that is not connected yet. It returns an error if a URL, a file for TLS or the routing key template is wrong.
func New(o Options) (*Publisher, error) {
	endpoints, err := o.readEndpoints()
	for i, ep := range endpoints {
		if _, tlsErr := o.tlsConfig(ep.uri); tlsErr != nil {
			err = errors.Join(err, fmt.Errorf("URL number %d: %w", i+1, tlsErr))
		}
	}
	routingKey, keyErr := parseRoutingKey(o.RoutingKey)
	if keyErr != nil {
		err = errors.Join(err, fmt.Errorf("routing key template: %w", keyErr))
	}
	if err != nil {
		return nil, err
	}
	return newPublisher(o, router{o.Exchange, routingKey}), nil
}

func newPublisher(o Options, r router) *Publisher {
	return &Publisher{
		opts: o, router: r, history: history{configured: o.Exchange},
		onLoss: func([]string) bool { return false }, onConnectError: func(error) {},
		state: State{Reason: "not connected yet"}, ready: make(chan struct{}),
	}
}

// State returns the current state.
func (p *Publisher) State() State {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state
}

// Node returns the node of the connection, or of the last attempt to connect.
func (p *Publisher) Node() Node {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.node
}

// setEndpoint records that the Publisher tries to connect to ep, which is one of all.
func (p *Publisher) setEndpoint(ep endpoint, all []endpoint) {
	addresses := make([]string, len(all))
	for i := range all {
		addresses[i] = net.JoinHostPort(all[i].uri.Host, strconv.Itoa(all[i].uri.Port))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.node.Vhost = ep.uri.Vhost
	p.node.Addresses = addresses
}

// Ready returns a channel that is closed as soon as RabbitMQ is connected and does not block publishers.
func (p *Publisher) Ready() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ready
}

// setState sets the session, which is nil if there is no connection, and the state.
func (p *Publisher) setState(s *session, state State) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch wasReady := p.state.ready(); {
	case state.ready() && !wasReady:
		close(p.ready)
	case wasReady && !state.ready():
		p.ready = make(chan struct{})
	}
	p.session, p.state = s, state
	if s != nil {
		p.node.Cluster, _ = s.conn.Properties["cluster_name"].(string)
	}
}

// Destination returns the exchange and the routing key that an event is published with.
func (p *Publisher) Destination(e *event.Event) (exchange, routingKey string) {
	dest, _, _ := p.router.route(e) // ignore an error in the routing key template, because the event's outcome contains it
	return dest.exchange, dest.routingKey
}

// Publish sends events. It never waits for a confirm or a spare channel, only for room in the write buffer of about 1 MiB. When ctx is done,
// the connection is lost, or RabbitMQ blocks publishers, the remaining events have the outcome Unsent. The end of ctx affects no other call.
// Do not change the events before Await has returned.
func (p *Publisher) Publish(ctx context.Context, events []event.Event) Await {
	p.mu.Lock()
	s, state := p.session, p.state
	p.mu.Unlock()
	if s == nil {
		outcomes := slices.Repeat([]event.Outcome{{Verdict: event.Unsent, Reason: "not connected to RabbitMQ: " + state.Reason}}, len(events))
		return func(context.Context) []event.Outcome { return outcomes }
	}
	s.socket.beginBatch()
	defer s.socket.endBatch()
	batch := make([]message, len(events))
	for i := range events {
		m := &batch[i]
		m.Event, m.ctx = &events[i], ctx
		var err error
		if m.dest, m.usual, err = p.router.route(m.Event); err != nil {
			m.outcome = event.Outcome{Verdict: event.Unsendable, Reason: err.Error()}
		} else {
			s.sendUnlessRisky(m)
		}
	}
	return func(ctx context.Context) []event.Outcome {
		s.finish(ctx, batch)
		outcomes := make([]event.Outcome, len(batch))
		for i := range batch {
			outcomes[i] = batch[i].outcome
		}
		return outcomes
	}
}
