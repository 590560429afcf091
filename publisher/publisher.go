// Package publisher publishes events to RabbitMQ, and returns the outcome of each. It keeps the connection, waits for the confirms, and
// interprets RabbitMQ's errors. It does not use the outbox table, and retries no event. Many outboxes can share one Publisher.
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
// A Publisher has one connection with at most eight channels. If RabbitMQ denies a message, it closes the channel without saying which
// message it was, and the confirms of the other messages are lost. So events that may be denied are kept apart from the others:
//
//   - Events for the configured exchange, and for exchanges that have confirmed an event, share the main channel.
//   - Events for other exchanges, and the unconfirmed events of a channel that RabbitMQ has closed, are sent alone on a spare channel.
//     Only an event that was alone is blamed for a closed channel. An event that finds no spare channel soon is Unsent.
//   - After a confirm timeout, events of the unconfirmed types are sent alone, too, until one of their type is confirmed. A quorum queue
//     without a majority blocks the channel that publishes to it.
//   - If RabbitMQ denies an exchange, other events for it get the same outcome for a second, without being sent.
//   - If RabbitMQ closes the whole connection because of a message, the unconfirmed events take turns on one spare channel. An event is
//     blamed if this happens again during its turn.
//
// Messages keep the order of the events only within one call of Publish, and only on the main channel.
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
	Instance       string        // the name of the connection in RabbitMQ's management pages
	Logger         *slog.Logger
}

// Publisher publishes events to RabbitMQ. Use New to create one. Run may be called only once. Any goroutine may call the
// other methods.
type Publisher struct {
	opts    Options
	builder *messageBuilder // converts events to messages; hold sendLock while you call its method build
	// sendLock contains a value while a message is built and written. It is no sync.Mutex, because the wait for it has to end with a context.
	sendLock chan struct{}
	history  *history

	session        atomic.Pointer[session] // nil if there is no connection
	exchangeDenied atomic.Bool             // whether RabbitMQ has denied a message for Options.Exchange, and may still do so
	nextEndpoint   int                     // index of the URL to try first; only the goroutine that connects uses it

	mu    sync.Mutex
	state State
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
// Await returns at once, events without a confirm have the outcome Unknown, and no more of the events are sent. Any goroutine may call it.
type Await = func(ctx context.Context) []event.Outcome

// New returns a Publisher that is not connected yet. It returns an error if a URL, a file for TLS or the routing key template is wrong.
func New(o Options) (*Publisher, error) {
	p := &Publisher{
		opts: o, sendLock: make(chan struct{}, 1), history: newHistory(o.Exchange),
		state: State{Reason: "not connected yet"}, ready: make(chan struct{}),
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
	routingKey, keyErr := parseRoutingKey(o.RoutingKey)
	if keyErr != nil {
		err = errors.Join(err, fmt.Errorf("routing key template: %w", keyErr))
	}
	if err != nil {
		return nil, err
	}
	p.builder = newMessageBuilder(o.Exchange, routingKey)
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

// Destination returns the exchange and the routing key that an event is published with. Any goroutine may call it.
func (p *Publisher) Destination(e *event.Event) (exchange, routingKey string) {
	dest, _ := p.builder.resolveDestination(e) // ignore an error in the routing key template, because the event's outcome contains it
	return dest.exchange, dest.routingKey
}

// Publish sends each event at most once. It never waits for a confirm or a spare channel, only for room in the write buffer of about 1 MiB.
// Events that need a spare channel are sent in the background, so ctx has to last until Await has returned. When ctx is done, the
// connection is lost, or RabbitMQ blocks publishers, the remaining events have the outcome Unsent. The end of ctx affects no other call.
func (p *Publisher) Publish(ctx context.Context, events []event.Event) Await {
	s := p.session.Load()
	if s == nil {
		outcomes := slices.Repeat([]event.Outcome{{Verdict: event.Unsent, Reason: "not connected to RabbitMQ: " + p.State().Reason}}, len(events))
		return func(context.Context) []event.Outcome { return outcomes }
	}
	ctx, stopSending := context.WithCancel(ctx)
	b := &batch{Publisher: p, session: s, messages: make([]message, len(events))}
	var postponed []*message
	for i := range events {
		m := &b.messages[i]
		m.event = events[i]
		if b.sendUnlessAlone(ctx, m) != nil {
			postponed = append(postponed, m)
		}
	}
	// This goroutine goes on if Await returns early, because the channels must learn which messages are no longer in flight.
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		defer stopSending()
		b.finish(ctx, postponed)
	}()
	return func(ctx context.Context) []event.Outcome {
		select {
		case <-finished:
		case <-ctx.Done():
			stopSending()
		}
		return b.outcomes()
	}
}
