package publisher

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	// maxReturns is the capacity of the main channel's returns. If it were full, the AMQP client could drop a return (amqp091-go PR#349), and
	// the event would count as published. To prevent this, socket.Read empties it before each read. One read gives the client at most
	// maxReadSize bytes plus a buffered TLS record of 16 KiB, and maxReturns returned messages are larger than that.
	maxReturns = 128
	// replaceDelay is the time from a rejected message until the main channel is replaced.
	replaceDelay = time.Second
)

// channel is an AMQP channel in confirm mode.
type channel struct {
	*amqp.Channel
	ctx     context.Context  // done when the channel is closed or the session is lost; its cause says why
	returns chan amqp.Return // receives the messages that RabbitMQ returns because no queue is bound

	isRetired atomic.Bool // whether the relay has closed it after RabbitMQ had answered all its messages
}

// openChannel opens a channel that can hold a number of unread returns. If it is closed, the session is lost, unless a message or this
// process is the cause.
func (s *session) openChannel(returns int) (*channel, error) {
	opened, err := s.conn.Channel()
	if err != nil {
		return nil, fmt.Errorf("opening a channel: %w", err)
	}
	ctx, cancel := context.WithCancelCause(s.ctx)
	closed := opened.NotifyClose(make(chan *amqp.Error, 1))
	s.goroutines.Go(func() {
		defer cancel(amqp.ErrClosed)
		if err := <-closed; err != nil && isOnlyChannelClosed(err) {
			cancel(err)
		} else if err != nil {
			s.abort(err)
		}
	})
	if err := opened.Confirm(false); err != nil {
		return nil, fmt.Errorf("opening a channel: %w", err)
	}
	return &channel{Channel: opened, ctx: ctx, returns: opened.NotifyReturn(make(chan amqp.Return, returns))}, nil
}

// keepMainChannel opens a new main channel whenever RabbitMQ has closed it. It returns when this fails or the session is lost.
//
// It also replaces the main channel after RabbitMQ has rejected messages. If a quorum queue has no leader when a channel first publishes to
// it, RabbitMQ rejects all messages from this channel to this queue until the dead node is back, even if the queue has a new leader.
func (s *session) keepMainChannel() error {
	var replace <-chan time.Time // nil if no replacement is planned
	var replacedAt time.Time
	for {
		select {
		case <-s.nacked:
			if replace == nil {
				replace = time.After(replaceDelay)
			}
			continue
		case <-replace:
			if replace = nil; s.oldestUnanswered().Before(replacedAt) { // the former channel may still be needed
				continue
			}
		case <-s.main.ctx.Done():
			cause := context.Cause(s.main.ctx)
			if !isOnlyChannelClosed(cause) {
				return cause
			}
			s.opts.Logger.Debug("RabbitMQ closed the channel because of an event", "error", errorText(cause))
			if isExchangeDenied(cause) { // any exchange that has worked may be gone
				s.history.forgetWorkingExchanges()
			}
		}
		if err := s.replaceMainChannel(); err != nil {
			return err
		}
		replacedAt = time.Now()
	}
}

// replaceMainChannel opens a new main channel. The old one stays open for its last confirms, until it is replaced as the former one.
func (s *session) replaceMainChannel() error {
	former := s.former
	if s.main != nil && !s.main.IsClosed() {
		if former != nil {
			former.isRetired.Store(!former.IsClosed())
			_ = former.Close() // fails only if the channel or the connection is closed anyway
		}
		former = s.main
	}
	main, err := s.openChannel(maxReturns)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.main, s.former = main, former
	return nil
}
