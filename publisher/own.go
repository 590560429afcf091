package publisher

import (
	"context"
	"sync"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/chans"
)

// ownConnection is the Publisher of an outbox that has left the shared connection of a Pool.
type ownConnection struct {
	*Publisher
	outbox string
	lost   chan struct{}  // receives a value when the connection was lost with unconfirmed events
	calls  sync.WaitGroup // calls of Publish whose Await has not returned
}

func newOwnConnection(outbox string, o Options, r router) *ownConnection {
	c := &ownConnection{Publisher: newPublisher(o, r), outbox: outbox, lost: make(chan struct{}, 1)}
	c.onLoss = func([]string) (isSeparated bool) {
		chans.Signal(c.lost)
		return false
	}
	return c
}

// runOwn opens an outbox's own connection, and keeps it until the outbox returns to the shared one, or ctx is done.
func (p *Pool) runOwn(ctx context.Context, c *ownConnection) {
	// The shared connection goes first, because RabbitMQ may allow only a few connections. It also finds out which node works.
	if !p.awaitShared(ctx) {
		return
	}
	c.nextEndpoint.Store(p.shared.nextEndpoint.Load())
	c.opts.Logger.Info("this outbox gets its own connection to RabbitMQ: the shared one was lost, perhaps because of another outbox")

	runCtx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	c.onConnectError = func(err error) { // if it tried again, the outbox could wait for ever beside a shared connection that works
		if runCtx.Err() == nil && p.shared.State().Connected {
			c.opts.Logger.Warn("this outbox can't have its own connection to RabbitMQ: it uses the shared one, where outboxes can delay each other",
				"error", err)
			p.mu.Lock()
			p.refusedAt = time.Now()
			p.mu.Unlock()
		}
		disconnect()
	}
	var running sync.WaitGroup
	running.Go(func() { c.Run(runCtx) })
	if p.awaitRecovery(runCtx, c) {
		c.opts.Logger.Info("this outbox uses the shared connection to RabbitMQ again")
	}

	// New events take the shared connection from here on. Those in flight still get their confirms.
	p.mu.Lock()
	delete(p.own, c.outbox)
	p.mu.Unlock()
	c.calls.Wait()
	disconnect()
	running.Wait()
	p.mu.Lock()
	p.free++
	p.mu.Unlock()

	// The outbox may still wait for the channel that Ready returned earlier. Nobody else would close it, because Run has ended.
	if p.awaitShared(ctx) {
		close(c.ready)
	}
}

// awaitShared waits until the shared connection is ready. It returns false if ctx is done first.
func (p *Pool) awaitShared(ctx context.Context) bool {
	select {
	case <-p.shared.Ready():
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// awaitRecovery waits until an outbox's own connection has worked for long enough. It returns false if ctx is done first.
func (p *Pool) awaitRecovery(ctx context.Context, c *ownConnection) bool {
	wait := p.probation
	for {
		select {
		case <-c.lost:
			wait = p.quarantine
		case <-time.After(wait):
			return true
		case <-ctx.Done():
			return false
		}
	}
}
