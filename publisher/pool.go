package publisher

import (
	"context"
	"sync"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
)

// maxOwnConnections is the maximum number of connections that a Pool has besides the shared one.
const maxOwnConnections = 32

// Pool lets many outboxes share one Publisher for as long as they do each other no harm.
//
// RabbitMQ stops reading a whole connection because of one queue that hangs, and closes a whole connection because of some messages. No
// choice of channels prevents that. So when the shared connection is lost, each outbox that had unconfirmed events on it gets a Publisher
// of its own. That includes the innocent ones, because RabbitMQ does not say which message was the cause. For the same reason no event is
// blamed for this loss: each is Unknown without TimedOut. The guilty outbox then loses its own connection, and only it waits. An outbox
// returns to the shared connection when its own has worked for a while (own.go).
//
// If the Pool or RabbitMQ allows no more connections, the outboxes stay on the shared one. Their events are then treated like those of a
// single outbox.
//
// A change of the connection can't reorder the events of a key, because each is published only after the outcome of the one before.
//
// Use NewPool to create a Pool. Run may be called only once. Any goroutine may call the other methods.
type Pool struct {
	shared     *Publisher
	ownOptions func(outbox string) Options
	toOpen     chan *ownConnection // has room for all, so sending never blocks
	limitLog   throttle.Throttle

	// probation is how long an outbox keeps its own connection if that is never lost. A guilty outbox shows itself within this time, because
	// its unconfirmed events are sent again at once.
	probation time.Duration
	// quarantine is how long an outbox keeps its own connection after losing it. It is longer than the usual wait of an event between two
	// attempts, so that the retries of an event that closes the connection do not reach the shared one.
	quarantine time.Duration

	mu        sync.Mutex
	own       map[string]*ownConnection // by the name of the outbox
	free      int                       // how many more connections may be opened; one that has left own counts until it is closed
	refusedAt time.Time                 // when RabbitMQ last refused an own connection although the shared one worked
}

// NewPool returns a Pool that is not connected yet. shared are the options of the shared connection, for which it returns the errors of New.
// own returns the same options with the Instance and the Logger of one outbox. If own is nil, no outbox gets a connection of its own.
func NewPool(shared Options, own func(outbox string) Options) (*Pool, error) {
	publisher, err := New(shared)
	if err != nil {
		return nil, err
	}
	p := &Pool{
		shared:     publisher,
		ownOptions: own,
		toOpen:     make(chan *ownConnection, maxOwnConnections),
		probation:  max(time.Minute, 2*shared.ConfirmTimeout),
		quarantine: max(time.Hour, 2*shared.ConfirmTimeout),
		own:        map[string]*ownConnection{},
		free:       maxOwnConnections,
	}
	if own != nil {
		publisher.onLoss = p.separate
	}
	return p, nil
}

// Run keeps the connections until ctx is done, like Publisher.Run. It returns when all are closed.
func (p *Pool) Run(ctx context.Context) {
	var connections sync.WaitGroup
	defer connections.Wait()
	connections.Go(func() { p.shared.Run(ctx) })
	for {
		select {
		case <-ctx.Done():
			return
		case c := <-p.toOpen:
			connections.Go(func() { p.runOwn(ctx, c) })
		}
	}
}

// separate gives each of the outboxes a connection of its own, in their order, until the limit is reached. It reports whether any got one.
func (p *Pool) separate(outboxes []string) (isSeparated bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// A loss that separates outboxes blames no event. So if RabbitMQ refuses more connections, trying after each loss would never blame one.
	if time.Since(p.refusedAt) < p.probation {
		return false
	}
	for i, outbox := range outboxes {
		if p.own[outbox] != nil { // the outbox got its connection while this event was on its way to the shared one
			continue
		}
		if p.free == 0 {
			if p.limitLog.Allow() {
				p.shared.opts.Logger.Warn("too many outboxes have their own connection to RabbitMQ: the others share one, and can delay each other",
					"limit", maxOwnConnections)
			}
			return i > 0
		}
		p.free--
		p.own[outbox] = newOwnConnection(outbox, p.ownOptions(outbox), p.shared.router)
		p.toOpen <- p.own[outbox]
	}
	return true
}

// Route is the way from one outbox to RabbitMQ. Its methods use the Publisher that the outbox has at the moment. Any goroutine may call them.
type Route struct {
	pool   *Pool
	outbox string
}

// Route returns the Route of an outbox. The name has to be the Outbox of its events.
func (p *Pool) Route(outbox string) Route { return Route{p, outbox} }

func (r Route) publisher() *Publisher {
	r.pool.mu.Lock()
	defer r.pool.mu.Unlock()
	if c := r.pool.own[r.outbox]; c != nil {
		return c.Publisher
	}
	return r.pool.shared
}

// Ready is like Publisher.Ready.
func (r Route) Ready() <-chan struct{} { return r.publisher().Ready() }

// State is like Publisher.State.
func (r Route) State() State {
	state, shared := r.publisher().State(), r.pool.shared.State()
	if !state.Connected && !shared.ready() { // a new connection waits for the shared one, whose state says why
		return shared
	}
	return state
}

// Node is like Publisher.Node, for the shared connection.
func (r Route) Node() Node { return r.pool.shared.Node() }

// Destination is like Publisher.Destination.
func (r Route) Destination(e *event.Event) (exchange, routingKey string) {
	return r.pool.shared.Destination(e)
}

// Publish is like Publisher.Publish. An outbox's own connection is not given up before the Await has returned.
func (r Route) Publish(ctx context.Context, events []event.Event) Await {
	r.pool.mu.Lock()
	c := r.pool.own[r.outbox]
	if c != nil {
		c.calls.Add(1)
	}
	r.pool.mu.Unlock()
	if c == nil {
		return r.pool.shared.Publish(ctx, events)
	}
	await := c.Publish(ctx, events)
	return func(ctx context.Context) []event.Outcome {
		defer c.calls.Done()
		return await(ctx)
	}
}
