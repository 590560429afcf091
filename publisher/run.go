package publisher

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
)

const (
	minReconnectDelay = 100 * time.Millisecond
	// maxReconnectDelay is so short that events are published again within 5 s after RabbitMQ is back.
	maxReconnectDelay = 4 * time.Second
	// stableSessionAge is the age of a session after which the delays between attempts to connect begin with minReconnectDelay again.
	stableSessionAge = 10 * time.Second
	// maxLoggedLosses is the number of lost connections, without a stable session in between, after which only one a minute is logged.
	maxLoggedLosses = 10
)

// lossLog keeps a connection that breaks again and again from flooding the log. Only the goroutine of Run uses it.
type lossLog struct {
	losses   int // since the last stable session
	throttle throttle.Throttle
	isQuiet  bool // whether the last loss was not logged, so that the log still says that the relay is connected
}

// allow records the loss of a session that has lasted for age, and reports whether to log it.
func (l *lossLog) allow(age time.Duration) bool {
	if age > stableSessionAge {
		l.losses = 0
	}
	l.losses++
	l.isQuiet = !l.throttle.Allow() && l.losses > maxLoggedLosses
	return !l.isQuiet
}

// Run keeps a connection to RabbitMQ until ctx is done. Then it closes the connection. Before you cancel ctx, wait for the
// outcomes of all events, because confirms that arrive later are lost.
func (p *Publisher) Run(ctx context.Context) {
	// The delays differ at random, so that many relays do not reconnect at the same moment.
	delays := backoff.ExponentialBackOff{InitialInterval: minReconnectDelay, MaxInterval: maxReconnectDelay, Multiplier: 2, RandomizationFactor: 0.1}
	var outage throttle.Throttle
	downSince := time.Now()
	var losses lossLog
	wasDenied := false // if so, connecting fails until RabbitMQ accepts messages for the configured exchange
	for ctx.Err() == nil {
		s, err := p.connect(ctx, func(s *session) error { return s.declareExchange(wasDenied) })
		if err == nil {
			connectedAt := time.Now()
			err = p.runSession(ctx, s, &losses)
			downSince = time.Now()
			isStable := time.Since(connectedAt) > stableSessionAge
			if isStable { // otherwise a connection that comes and goes would log the same causes again and again
				outage.Reset()
			}
			wasDenied = errors.Is(err, errExchangeDenied)
			if isStable || errors.Is(err, errConfirmTimeout) { // one queue must not keep the others waiting
				delays.Reset()
			}
		} else {
			p.setState(nil, State{Reason: err.Error()})
			p.onConnectError(err)
			if ctx.Err() == nil && outage.AllowError(err) {
				losses.isQuiet = false
				downFor := time.Since(downSince).Round(time.Second)
				p.opts.Logger.Error("no connection to RabbitMQ, retrying", "error", err, "down_for", downFor)
			}
		}
		chans.Sleep(ctx, delays.NextBackOff(), nil)
	}
}

// connect opens a session with the first URL for which this and prepare succeed. It begins with the URL that worked last.
func (p *Publisher) connect(ctx context.Context, prepare func(*session) error) (*session, error) {
	endpoints, errs := p.opts.readEndpoints()
	if errs != nil {
		return nil, fmt.Errorf("reading the URL of RabbitMQ: %w", errs)
	}
	for range endpoints {
		ep := endpoints[p.nextEndpoint.Load()%int64(len(endpoints))]
		p.setEndpoint(ep, endpoints)
		s, err := p.dial(ctx, ep, prepare)
		if err == nil {
			return s, nil
		}
		if err = fmt.Errorf("connecting to RabbitMQ at %s: %w", ep.redacted, err); errs != nil {
			err = fmt.Errorf("%w; %w", errs, err)
		}
		errs = err
		p.nextEndpoint.Add(1)
	}
	return nil, errs
}

// runSession lets Publish use s until it is lost or ctx is done. Then it closes the session, and returns the reason.
func (p *Publisher) runSession(ctx context.Context, s *session, losses *lossLog) error {
	defer s.close()
	connectedAt := time.Now()
	if !losses.isQuiet {
		p.opts.Logger.Info("connected to RabbitMQ", "url", s.endpoint.redacted, "exchange", p.opts.Exchange)
	}
	p.setState(s, State{Connected: true})
	if p.opts.ProbeInterval > 0 {
		s.goroutines.Go(func() { p.probe(s) })
	}
	cause := p.watch(ctx, s)
	p.setState(nil, State{Reason: errorText(cause)})
	if ctx.Err() == nil && losses.allow(time.Since(connectedAt)) {
		p.opts.Logger.Warn("lost the connection to RabbitMQ", "error", errorText(cause), "url", s.endpoint.redacted)
	}
	if errors.Is(cause, errConfirmTimeout) {
		p.nextEndpoint.Add(1) // this node may be cut off from the others
	}
	if outboxes := s.unconfirmedOutboxes(); len(outboxes) > 0 && mayBeCausedByOutbox(cause) {
		s.isSeparated = p.onLoss(outboxes)
	}
	return cause
}

// watch follows RabbitMQ's alarms until s is lost or ctx is done, and returns the reason. It ends s if a confirm times out. Closing a channel
// would not be enough, because a queue that gives no confirms soon keeps RabbitMQ from reading the connection.
func (p *Publisher) watch(ctx context.Context, s *session) error {
	ticker := time.NewTicker(min(max(p.opts.ConfirmTimeout/20, 10*time.Millisecond), 5*time.Second))
	defer ticker.Stop()
	var alarm throttle.Throttle
	var unblockedAt time.Time // RabbitMQ reads nothing during an alarm, so the confirm timeout begins again after it
	for {
		select {
		case <-ctx.Done():
			return errStopping
		case <-s.ctx.Done():
			return context.Cause(s.ctx)
		case b, ok := <-s.blockings:
			if !ok { // the connection is closed, so s.ctx ends next
				s.blockings = nil
				continue
			}
			s.blocked.Store(b.Active)
			p.setState(s, State{Connected: true, Blocked: b.Active, Reason: b.Reason})
		case <-ticker.C:
		}
		if s.blocked.Load() {
			if alarm.Allow() {
				blockedFor, _ := alarm.Age()
				p.opts.Logger.Warn("RabbitMQ blocks publishers, waiting", "reason", p.State().Reason, "blocked_for", blockedFor.Round(time.Second))
			}
		} else if blockedFor, wasBlocked := alarm.Reset(); wasBlocked {
			p.opts.Logger.Info("RabbitMQ accepts messages again", "blocked_for", blockedFor.Round(time.Second))
			unblockedAt = time.Now()
		} else if min(time.Since(unblockedAt), time.Since(s.oldestUnanswered())) >= p.opts.ConfirmTimeout {
			s.abort(errConfirmTimeout)
		}
	}
}
