package publisher

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/throttle"
)

const (
	minReconnectDelay = 100 * time.Millisecond
	// maxOutageReconnectDelay is the maximum delay between two attempts to connect while RabbitMQ is down. It is short, so that events are
	// published again within 5 s after RabbitMQ is back.
	maxOutageReconnectDelay = 4500 * time.Millisecond
	// maxDeniedReconnectDelay is the maximum delay between two attempts to connect if RabbitMQ is up but denies the connection. It is
	// longer, because somebody then has to change a setting or a permission.
	maxDeniedReconnectDelay = 15 * time.Second
	// stableSessionAge is the age at which a session counts as stable. After the loss of a stable session, the delays between attempts to
	// connect start with minReconnectDelay again.
	stableSessionAge = 10 * time.Second

	// minReplaceDelay and maxReplaceDelay limit the time from a rejected message until the main channel is replaced (see keepMainChannel).
	// The minimum is long enough for a quorum queue to elect a new leader.
	minReplaceDelay = 500 * time.Millisecond
	maxReplaceDelay = time.Minute
)

// Run keeps a connection to RabbitMQ until ctx is done. Then it closes the connection and returns nil. Before you cancel ctx, wait for the
// outcomes of all events, because confirms that arrive later are lost.
func (p *Publisher) Run(ctx context.Context) error {
	backOff := newBackOff(minReconnectDelay, maxDeniedReconnectDelay)
	var outage throttle.Throttle
	for ctx.Err() == nil {
		s, err := p.connect(ctx)
		if err == nil {
			connectedAt := time.Now()
			err = p.runSession(ctx, s)
			if time.Since(connectedAt) > stableSessionAge || isConfirmTimeout(err) { // the cause may be one queue, so the others should not wait
				backOff.Reset()
			}
			outage.Reset()
			outage.Allow() // runSession has logged that the connection is lost
		} else {
			p.setSession(nil, State{Reason: err.Error()})
			if ctx.Err() == nil && outage.Allow() {
				downFor, _ := outage.Age()
				p.opts.Logger.Error("no connection to RabbitMQ, retrying", "error", err, "down_for", downFor.Round(time.Second))
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(reconnectDelay(backOff, err)):
		}
	}
	return nil
}

// newBackOff returns a back-off whose delays double from minDelay up to maxDelay. Each delay is made up to a fifth longer or shorter at
// random, so that many relays do not reconnect at the same moment.
func newBackOff(minDelay, maxDelay time.Duration) *backoff.ExponentialBackOff {
	return &backoff.ExponentialBackOff{InitialInterval: minDelay, MaxInterval: maxDelay, Multiplier: 2, RandomizationFactor: 0.2}
}

// reconnectDelay returns the delay before the next attempt to connect. err is the reason why the last attempt failed or the last connection
// was lost. If RabbitMQ itself has denied the connection or closed the channel, the delay can grow to maxDeniedReconnectDelay. After all
// other failures it is at most maxOutageReconnectDelay.
func reconnectDelay(backOff *backoff.ExponentialBackOff, err error) time.Duration {
	delay := backOff.NextBackOff()
	e, ok := errors.AsType[*amqp.Error](err)
	if ok && (e.Recover || e.Code == amqp.NotAllowed || e.Code == amqp.AccessRefused) {
		return delay
	}
	return min(delay, maxOutageReconnectDelay)
}

// connect opens a new session, and declares the configured exchange.
func (p *Publisher) connect(ctx context.Context) (*session, error) {
	return p.openSession(ctx, p.declareExchange)
}

// openSession connects to the first URL that accepts a connection. It begins with the URL that worked last.
func (p *Publisher) openSession(ctx context.Context, prepare func(*session) error) (*session, error) {
	endpoints, errs := p.opts.readEndpoints()
	if errs != nil {
		return nil, fmt.Errorf("reading the URL of RabbitMQ: %w", errs)
	}
	for range endpoints {
		n := p.nextEndpoint % len(endpoints) // there may be fewer endpoints than before
		ep := endpoints[n]
		s, err := p.dialSession(ctx, ep, prepare)
		if err == nil {
			return s, nil
		}
		err = fmt.Errorf("connecting to RabbitMQ at %s: %w", ep.redacted, err)
		if errs != nil {
			err = fmt.Errorf("%w; %w", errs, err)
		}
		errs = err
		if ctx.Err() != nil {
			break
		}
		p.nextEndpoint = n + 1
	}
	return nil, errs
}

// declareExchange declares the configured exchange. If no exchange type is configured, it only checks that the exchange exists. If RabbitMQ
// has denied a message for the exchange, declareExchange also checks the permission. So connecting fails until somebody grants it.
func (p *Publisher) declareExchange(s *session) error {
	o := &p.opts
	const durable, autoDelete, internal, noWait = true, false, false, false
	err := s.withNewChannel(func(ch *amqp.Channel) error {
		switch {
		case o.Exchange == "": // the default exchange always exists
			return nil
		case o.ExchangeType == "":
			return ch.ExchangeDeclarePassive(o.Exchange, amqp.ExchangeTopic, durable, autoDelete, internal, noWait, nil)
		}
		return ch.ExchangeDeclare(o.Exchange, o.ExchangeType, durable, autoDelete, internal, noWait, nil)
	})
	if err == nil && p.exchangeDenied.Load() {
		if err = s.checkWritePermission(o.Exchange); err == nil {
			p.exchangeDenied.Store(false)
			o.Logger.Info("RabbitMQ accepts messages for the configured exchange again")
		}
	}
	if err != nil {
		return o.explainExchangeError(err, s.endpoint.uri.Vhost)
	}
	return nil
}

// runSession lets Publish use s until it is lost or ctx is done. Then it closes the session, and returns the reason for the loss.
func (p *Publisher) runSession(ctx context.Context, s *session) error {
	p.opts.Logger.Info("connected to RabbitMQ", "url", s.endpoint.redacted, "exchange", p.opts.Exchange)
	p.setSession(s, State{Connected: true})
	s.goroutines.Go(func() { s.markLost(p.keepMainChannel(s)) })
	select {
	case <-ctx.Done():
		s.markLost(errStopping)
	case <-s.lost:
	}
	if isConfirmTimeout(s.lossCause) || s.socket.timedOut.Load() {
		p.nextEndpoint++ // this node may be cut off from the others
	}
	p.setSession(nil, State{Reason: errorText(s.lossCause)})
	if ctx.Err() == nil {
		p.opts.Logger.Warn("lost the connection to RabbitMQ", "url", s.endpoint.redacted, "error", errorText(s.lossCause))
	}
	s.close()
	return s.lossCause
}

// keepMainChannel opens a new main channel whenever RabbitMQ has closed it. It returns when this fails or the session is lost.
//
// It also replaces the main channel after RabbitMQ has rejected messages, at growing intervals. If a quorum queue has no leader when a
// channel first publishes to it, RabbitMQ rejects all messages from this channel to this queue until the dead node is back, even if the
// queue has a new leader. The old channel is closed after its last confirm.
func (p *Publisher) keepMainChannel(s *session) error {
	var (
		replaceTimer <-chan time.Time // nil if no replacement is planned
		replaced     *channel         // the channel that was replaced last
		replacedAt   time.Time
		closedLog    throttle.Throttle
	)
	backOff := newBackOff(minReplaceDelay, maxReplaceDelay)
	for {
		main := s.mainChannel()
		select {
		case <-s.lost:
			return s.lossCause
		case <-main.closed:
			if s.isLost() {
				return s.lossCause
			}
			if closedLog.Allow() {
				p.opts.Logger.Warn("RabbitMQ closed the channel because of an event: unconfirmed events are sent again, each alone",
					"error", errorText(main.closeCause))
			}
			if err := p.reopenMainChannel(s, main.closeCause); err != nil {
				return err
			}
		case <-s.nacked:
			if replaceTimer != nil {
				continue
			}
			if time.Since(replacedAt) > 2*maxReplaceDelay {
				backOff.Reset()
			}
			replaceTimer = time.After(backOff.NextBackOff())
		case <-replaceTimer:
			replaceTimer = nil
			if replaced != nil && !isClosed(replaced.closed) {
				continue // a third channel would exceed the limit
			}
			if err := s.openMainChannel(); err != nil {
				return err
			}
			p.opts.Logger.Debug("replaced the channel because a queue does not accept messages")
			replaced, replacedAt = main, time.Now()
			s.goroutines.Go(main.closeAfterConfirms)
		}
	}
}

// reopenMainChannel opens a new main channel after RabbitMQ has closed the old one because of cause.
func (p *Publisher) reopenMainChannel(s *session, cause error) error {
	if isExchangeDenied(cause) { // any exchange that has worked may be gone, also the configured one
		p.history.forgetWorkingExchanges()
		if err := p.declareExchange(s); err != nil {
			return err
		}
	}
	return s.openMainChannel()
}

// setSession sets the session, which is nil if there is no connection, and the state.
func (p *Publisher) setSession(s *session, state State) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.session.Store(s)
	p.setState(state)
}

// setState sets the state, and closes or replaces the channel that Ready returns. The caller holds p.mu.
func (p *Publisher) setState(state State) {
	wasReady, isReady := p.state.ready(), state.ready()
	p.state = state
	switch {
	case isReady && !wasReady:
		close(p.ready)
	case wasReady && !isReady:
		p.ready = make(chan struct{})
	}
}

// setBlocked records and logs that RabbitMQ has begun or stopped to block publishers on a session. It ignores a session that Publish does
// not use.
func (p *Publisher) setBlocked(s *session, b amqp.Blocking) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.session.Load() != s || p.state.Blocked == b.Active {
		return
	}
	p.setState(State{Connected: true, Blocked: b.Active, Reason: b.Reason})
	if b.Active {
		p.opts.Logger.Warn("RabbitMQ blocks publishers, waiting", "reason", b.Reason)
	} else {
		p.opts.Logger.Info("RabbitMQ accepts messages again")
	}
}

// stopForDeniedExchange ends a session because RabbitMQ denies the configured exchange. So nothing is published until Run has
// reconnected, which succeeds only when RabbitMQ accepts messages for the exchange.
func (p *Publisher) stopForDeniedExchange(s *session, cause error) {
	if !p.exchangeDenied.Swap(true) {
		p.opts.Logger.Error("RabbitMQ denies the configured exchange, retrying", "error", p.opts.explainExchangeError(cause, s.endpoint.uri.Vhost))
	}
	s.markLost(errExchangeDenied)
}
