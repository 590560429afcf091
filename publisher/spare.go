package publisher

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

const (
	// spareChannels is the size of session.spares. With session.singleSpare, the main channel, and a replaced main channel that waits for its
	// last confirms, there are eight channels. The channel that declares the exchange is open only while one of the last two is not.
	spareChannels = 5
	// spareTimeout is how long events wait for a spare channel while none of these gets a confirm. So a crowd of healthy events gets through
	// without a pause, but a crowd of events for missing exchanges does not keep its callers waiting.
	spareTimeout = 500 * time.Millisecond
	// spareRetryDelay is the RetryAfter of an event that has found no spare channel.
	spareRetryDelay = time.Second
)

// sparePool contains the spare channels that are not in use. A channel that is nil or closed has to be opened first.
type sparePool chan *channel

func newSparePool(size int) sparePool {
	pool := make(sparePool, size)
	for range size {
		pool <- nil
	}
	return pool
}

// takeSpare waits for a channel of a pool. It gives up when ctx is done, the session is lost, or spareTimeout has passed since both
// waitingSince, which is a value of unblockedTime, and the last confirm on a spare channel.
func (s *session) takeSpare(ctx context.Context, pool sparePool, waitingSince time.Duration) (_ *channel, ok bool) {
	for {
		select {
		case ch := <-pool:
			return ch, true
		default:
		}
		left := max(waitingSince, time.Duration(s.lastSpareConfirm.Load())) + spareTimeout - s.unblockedTime()
		if left <= 0 || s.notReadyReason(ctx) != "" {
			return nil, false
		}
		select {
		case ch := <-pool:
			return ch, true
		case <-time.After(left):
		case <-ctx.Done():
		case <-s.lost:
		}
	}
}

// sendPostponed waits for a spare channel, and starts a goroutine that sends m on it.
func (b *batch) sendPostponed(ctx context.Context, m *message, waitingSince time.Duration) {
	pool := b.sendUnlessAlone(ctx, m)
	if pool == nil {
		return
	}
	ch, ok := b.session.takeSpare(ctx, pool, waitingSince)
	needed := b.sendUnlessAlone(ctx, m) // meanwhile RabbitMQ may have confirmed or denied another event for the same exchange
	if ok && needed == pool {
		b.alone.Go(func() { pool <- b.sendAlone(ctx, m, ch, pool == b.session.singleSpare) })
		return
	}
	if ok {
		pool <- ch
	}
	if needed != nil {
		m.outcome.Store(&event.Outcome{Reason: "not sent yet, because it needs a channel of its own, and none is free", RetryAfter: spareRetryDelay})
	}
}

// sendAlone sends m on a spare channel, which it opens if necessary, and sets its outcome. It returns the channel for the pool. The
// parameter mayCloseConnection says whether m is the only event in flight that is suspected of this.
func (b *batch) sendAlone(ctx context.Context, m *message, ch *channel, mayCloseConnection bool) *channel {
	s := b.session
	if ch == nil || ch.IsClosed() {
		var err error
		if ch, err = s.openChannel(1); err != nil {
			m.outcome.Store(&event.Outcome{Reason: "no channel to RabbitMQ: " + errorText(err), RetryAfter: spareRetryDelay})
			return nil
		}
	}
	if !b.send(ctx, m, ch) {
		return ch
	}
	o, cause := b.awaitOutcome(m, s.unblockedTime()+b.opts.ConfirmTimeout)
	switch {
	case cause == nil:
		b.history.recordConfirm(&m.event, m.dest.exchange)
		s.lastSpareConfirm.Store(int64(s.unblockedTime()))
	case isOnlyChannelClosed(cause) && isExchangeDenied(cause) && m.dest.exchange == b.opts.Exchange:
		b.stopForDeniedExchange(s, cause) // the settings are the cause, and not the event
	case isOnlyChannelClosed(cause):
		if o = deniedOutcome(&m.event, m.dest, s.endpoint.uri.Vhost, cause); isExchangeDenied(cause) {
			b.history.recordDenial(m.dest.exchange, o)
		}
	case isCausedByEvent(cause) && mayCloseConnection:
		o = deniedOutcome(&m.event, m.dest, s.endpoint.uri.Vhost, cause)
		o.Verdict = event.ClosedChannel // an event on another channel may be the cause, so this one only loses an attempt
	}
	m.outcome.Store(&o)
	s.release(m)
	return ch
}
