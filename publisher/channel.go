package publisher

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
)

// maxReturns is the capacity of the main channel's returns. If it were full, the AMQP client could drop a return (amqp091-go PR#349), and
// the event would count as published. To prevent this, socket.Read empties it before each read. One read gives the client at most
// maxReadSize bytes plus a buffered TLS record of 16 KiB, and maxReturns returned messages are larger than that.
const maxReturns = 128

// message is an event on its way through one call of Publish.
type message struct {
	event   event.Event
	dest    destination                               // set before confirm
	channel *channel                                  // on which the message was sent; set before confirm
	confirm atomic.Pointer[amqp.DeferredConfirmation] // nil until the message is sent
	outcome atomic.Pointer[event.Outcome]             // nil until it is final

	returned bool // whether RabbitMQ has returned the message; guarded by session.mu
}

// channel is an AMQP channel in confirm mode.
type channel struct {
	*amqp.Channel
	closed     chan struct{} // closed after the channel
	closeCause error         // may be read only after closed is closed

	returns chan amqp.Return // receives the messages that RabbitMQ returns because no queue is bound
	// inFlight contains the messages between publish and release, by event id. A return names only this id, so an id must not be in flight
	// twice on a channel. Guarded by session.mu.
	inFlight map[uuid.UUID]*message
	released sync.WaitGroup // done when inFlight is empty
}

// openChannel opens a channel that can hold a number of unread returns.
func (s *session) openChannel(returns int) (*channel, error) {
	defer s.limitRequest().Stop()
	opened, err := s.conn.Channel()
	if err != nil {
		return nil, fmt.Errorf("opening a channel: %w", err)
	}
	ch := &channel{
		Channel: opened, closed: make(chan struct{}), inFlight: map[uuid.UUID]*message{},
		returns: opened.NotifyReturn(make(chan amqp.Return, returns)),
	}
	s.mu.Lock()
	s.channels[ch] = true
	s.mu.Unlock()
	go s.watchChannel(ch, ch.NotifyClose(make(chan *amqp.Error, 1)))
	if err := ch.Confirm(false); err != nil {
		return nil, fmt.Errorf("opening a channel: %w", err)
	}
	return ch, nil
}

// watchChannel waits until a channel is closed, and records the cause. The session is lost unless a message or this process is the cause.
func (s *session) watchChannel(ch *channel, closed <-chan *amqp.Error) {
	ch.closeCause = amqp.ErrClosed
	if err := <-closed; err != nil {
		if ch.closeCause = err; !isOnlyChannelClosed(err) {
			s.markLost(err)
		}
	}
	s.mu.Lock()
	delete(s.channels, ch)
	s.mu.Unlock()
	close(ch.closed)
}

// openMainChannel opens a channel, and makes it the main channel.
func (s *session) openMainChannel() error {
	ch, err := s.openChannel(maxReturns)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.main = ch
	return nil
}

func (s *session) mainChannel() *channel {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.main
}

// closeAfterConfirms closes a former main channel as soon as no message is in flight on it.
func (ch *channel) closeAfterConfirms() {
	ch.released.Wait()
	_ = ch.Close() // fails only if the channel or the connection is closed anyway
}

// isOnMainChannel reports whether an event is in flight on the main channel.
func (s *session) isOnMainChannel(id uuid.UUID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.main.inFlight[id] != nil
}

// publish writes m with its content to ch, or to the main channel if ch is nil. Unless it fails, call release after the confirm, or when
// none can come any more. RabbitMQ discards a message that it has received only in part, so after an error the message is not sent.
func (s *session) publish(ch *channel, m *message, content amqp.Publishing) error {
	s.mu.Lock()
	if ch == nil {
		ch = s.main
	}
	if ch.inFlight[m.event.ID] != nil {
		s.mu.Unlock()
		return errors.New("an event with the same id is in flight")
	}
	m.channel, ch.inFlight[m.event.ID] = ch, m
	ch.released.Add(1)
	s.mu.Unlock()

	const immediate = false
	confirm, err := ch.PublishWithDeferredConfirm(m.dest.exchange, m.dest.routingKey, isMandatory(&m.event), immediate, content)
	if err != nil {
		s.release(m)
		return err
	}
	m.confirm.Store(confirm)
	return nil
}

// release records that a message is no longer in flight.
func (s *session) release(m *message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m.channel.readReturns() // so that none is left for a later message with the same id
	delete(m.channel.inFlight, m.event.ID)
	m.channel.released.Done()
}

// awaitConfirm waits until RabbitMQ has answered a message, or its channel is closed, or the session is lost. It returns false if
// unblockedTime reaches timeoutAt before. So the time for which RabbitMQ blocks publishers does not count.
func (s *session) awaitConfirm(m *message, timeoutAt time.Duration) (inTime bool) {
	for done := m.confirm.Load().Done(); !isClosed(done) && !s.isLost(); {
		left := timeoutAt - s.unblockedTime()
		if left <= 0 && !s.blocked.Load() {
			return false
		}
		select {
		case <-done:
		case <-s.lost:
		case <-time.After(max(left, 100*time.Millisecond)):
		}
	}
	return true
}

// awaitCloseCause returns the reason why no more confirms come on a channel. Call it only if the channel is closed or the session is lost.
func (s *session) awaitCloseCause(ch *channel) error {
	select {
	case <-ch.closed:
	case <-s.lost:
	}
	if isClosed(ch.closed) && isOnlyChannelClosed(ch.closeCause) {
		return ch.closeCause
	}
	<-s.lost
	return s.lossCause
}

// isReturned reports whether RabbitMQ has returned a message because no queue is bound. Call it after the confirm, which follows the return.
func (s *session) isReturned(m *message) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	m.channel.readReturns()
	return m.returned
}

// readAllReturns calls readReturns for each open channel.
func (s *session) readAllReturns() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ch := range s.channels {
		ch.readReturns()
	}
}

// readReturns empties ch.returns, and marks the returned messages. The caller holds session.mu.
func (ch *channel) readReturns() {
	for len(ch.returns) > 0 { // never blocks, because only this function receives
		id, _ := uuid.Parse((<-ch.returns).MessageId) // no error, because the relay's messages have a UUID
		if m := ch.inFlight[id]; m != nil {
			m.returned = true
		}
	}
}
