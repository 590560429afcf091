package publisher

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"
)

// handshakeTimeout is the maximum time for connecting and opening the channel. The URL's parameter connection_timeout overrides it.
const handshakeTimeout = 10 * time.Second

// maxReturns is the capacity of session.returns. If that channel were full, the AMQP client could drop a return (amqp091-go PR#349), and
// the event would count as published. To prevent this, socket.Read empties the channel before each read. One read gives the client at
// most maxReadSize bytes plus a buffered TLS record of 16 KiB, and maxReturns returned messages are larger than that.
const maxReturns = 128

var errStopping = errors.New("the relay is stopping")

// session is one connection with its main channel, and channels for probes. If the connection or the main channel is closed, the session
// is lost, and a new one is opened instead. So confirms and returns of two connections can't be mixed up.
//
// A session has two goroutines. One runs watch, and one sends the socket's write buffer. close waits for both. The AMQP client has two
// more, which end when the socket is closed.
type session struct {
	endpoint endpoint
	conn     *amqp.Connection
	ch       *channel // the main channel
	socket   *socket
	frameMax int // maximum size of an AMQP frame in bytes, as negotiated with RabbitMQ

	returns       chan amqp.Return // receives the messages that RabbitMQ returns on ch; created first, because each socket read empties it
	probeChannels chan *channel    // open channels that no probe uses now

	inFlight atomic.Int64   // number of events that were sent and have no outcome yet
	batches  sync.WaitGroup // the calls of Publish that have sent events on this session, until all confirms are collected
	blocked  atomic.Bool    // whether RabbitMQ blocks publishers (connection.blocked)

	lost       chan struct{} // closed when the session is lost
	lossCause  error         // why the session was lost; may be read only after lost is closed
	lostOnce   sync.Once
	watchEnded chan struct{} // closed when the watch goroutine has ended

	mu           sync.Mutex
	openedAt     time.Time
	blockedSince time.Time         // when RabbitMQ began to block publishers; only valid while blocked is true
	blockedFor   time.Duration     // total time for which RabbitMQ blocked publishers earlier, before the current block
	returnCounts map[uuid.UUID]int // number of messages taken from returns for each event id, without those that takeReturn has reported
}

// dialSession connects to an endpoint, opens the channel, and calls prepare unless it is nil. It gives up when ctx is done, or after
// handshakeTimeout.
func (p *Publisher) dialSession(ctx context.Context, ep endpoint, prepare func(*session) error) (*session, error) {
	timeout := handshakeTimeout
	if ms := ep.uri.ConnectionTimeout; ms > 0 {
		timeout = time.Duration(ms) * time.Millisecond
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no answer in %s", timeout))
	defer cancel()

	s := &session{
		endpoint: ep, openedAt: time.Now(), probeChannels: make(chan *channel, maxProbes), returnCounts: map[uuid.UUID]int{},
		lost: make(chan struct{}), watchEnded: make(chan struct{}), returns: make(chan amqp.Return, maxReturns),
	}
	// The AMQP handshake ignores ctx, so the socket is closed when ctx is done. keepOpen prevents this. It returns false if the socket was
	// already closed.
	keepOpen := func() bool { return true }
	err := s.dial(&p.opts, func(network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		s.socket = newSocket(conn, p.opts.ConfirmTimeout, s.countReturns)
		keepOpen = context.AfterFunc(ctx, s.socket.abort)
		return s.socket, nil
	})
	if err == nil {
		if err = s.openChannel(prepare, p.setBlocked); err == nil && keepOpen() {
			return s, nil
		}
		s.close()
	} else if s.socket != nil {
		s.socket.abort()
		s.socket.wait()
	}
	switch {
	case ctx.Err() == nil:
		return nil, err
	case s.blocked.Load(): // RabbitMQ then does not answer the permission check in prepare
		return nil, errors.New("RabbitMQ blocks publishers, probably because of a memory or disk alarm")
	}
	return nil, context.Cause(ctx)
}

// dial opens the AMQP connection.
func (s *session) dial(o *Options, dial func(network, address string) (net.Conn, error)) (err error) {
	properties := amqp.NewConnectionProperties()
	properties["product"] = appID
	properties.SetClientConnectionName(o.Instance)
	config := amqp.Config{Dial: dial, Properties: properties}
	if s.endpoint.uri.Scheme == "amqps" {
		if config.TLSClientConfig, err = o.tlsConfig(s.endpoint.uri); err != nil {
			return err
		}
	}
	if s.conn, err = amqp.DialConfig(s.endpoint.url, config); err != nil {
		return explainDialError(err, s.endpoint.uri)
	}
	s.frameMax = s.conn.Config.FrameSize
	s.socket.readTimeout.Store(int64(s.conn.Config.Heartbeat * 3 / 2)) // the AMQP client uses the same timeout
	return nil
}

// openChannel opens the AMQP channel in confirm mode, and starts the goroutine that runs watch.
func (s *session) openChannel(prepare func(*session) error, onBlocked func(*session, amqp.Blocking)) (err error) {
	connClosed := s.conn.NotifyClose(make(chan *amqp.Error, 1))
	blockings := s.conn.NotifyBlocked(make(chan amqp.Blocking, 16))
	var channelClosed chan *amqp.Error
	if s.ch, err = s.newChannel(s.returns); err == nil {
		channelClosed = s.ch.closed
	}
	go s.watch(connClosed, channelClosed, blockings, onBlocked)
	if err != nil {
		return fmt.Errorf("opening a channel: %w", err)
	}
	if prepare != nil {
		return prepare(s)
	}
	return nil
}

// channel is an AMQP channel in confirm mode.
type channel struct {
	*amqp.Channel
	closed  chan *amqp.Error
	returns chan amqp.Return // receives the messages that RabbitMQ returns because no queue is bound
}

func (s *session) newChannel(returns chan amqp.Return) (*channel, error) {
	ch, err := s.conn.Channel()
	if err != nil {
		return nil, err
	}
	return &channel{ch, ch.NotifyClose(make(chan *amqp.Error, 1)), ch.NotifyReturn(returns)}, ch.Confirm(false)
}

// takeProbeChannel returns an unused channel, or opens one. Send it to probeChannels after the confirm.
func (s *session) takeProbeChannel() (*channel, error) {
	select {
	case ch := <-s.probeChannels:
		return ch, nil
	default:
	}
	defer time.AfterFunc(max(s.socket.writeTimeout, handshakeTimeout), func() {
		if !s.blocked.Load() {
			s.abort(errConfirmTimeout)
		}
	}).Stop()
	return s.newChannel(make(chan amqp.Return, 1))
}

// watch waits until the connection or the channel is closed, and then marks the session as lost. Meanwhile it records when RabbitMQ blocks
// and unblocks publishers.
func (s *session) watch(
	connClosed, channelClosed <-chan *amqp.Error, blockings <-chan amqp.Blocking, onBlocked func(*session, amqp.Blocking),
) {
	defer close(s.watchEnded)
	for {
		select {
		case b, ok := <-blockings:
			if !ok { // the connection was closed, so connClosed receives the reason next
				blockings = nil
				continue
			}
			s.setBlocked(b.Active)
			onBlocked(s, b)
		case err := <-connClosed:
			s.markLost(closeCause(err))
			return
		case err := <-channelClosed:
			s.markLost(closeCause(err))
			return
		case <-s.lost:
			return
		}
	}
}

// closeCause returns the reason why a connection or a channel was closed. err is RabbitMQ's error, or nil if this process has closed it.
func closeCause(err *amqp.Error) error {
	if err == nil {
		return errStopping
	}
	return err
}

// markLost marks the session as lost. If it is called several times, only the first cause is kept. Any goroutine may call it.
func (s *session) markLost(cause error) {
	s.lostOnce.Do(func() {
		s.lossCause = cause
		close(s.lost)
	})
}

func (s *session) isLost() bool { return isClosed(s.lost) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// abort marks the session as lost, and closes the connection without waiting for RabbitMQ, which may not answer.
func (s *session) abort(cause error) {
	s.markLost(cause)
	s.socket.abort()
}

// close closes the connection, and waits until the session's goroutines have ended. It waits at most closeTimeout for RabbitMQ's answer.
func (s *session) close() {
	s.markLost(errStopping)
	if !s.blocked.Load() { // RabbitMQ does not answer while it blocks publishers
		timer := time.AfterFunc(closeTimeout, s.socket.abort)
		_ = s.conn.CloseDeadline(time.Now().Add(closeTimeout))
		timer.Stop()
	}
	s.socket.abort()
	s.socket.wait()
	<-s.watchEnded
}

// setBlocked records whether RabbitMQ blocks publishers.
func (s *session) setBlocked(blocked bool) {
	s.socket.setBufferUnlimited(blocked) // while RabbitMQ reads nothing, a Publish must not wait for room in the write buffer
	s.mu.Lock()
	defer s.mu.Unlock()
	switch was := s.blocked.Swap(blocked); {
	case blocked && !was:
		s.blockedSince = time.Now()
	case was && !blocked:
		s.blockedFor += time.Since(s.blockedSince)
	}
}

// unblockedTime returns how long the session has been open, without the time for which RabbitMQ blocked publishers. The confirm timeout is
// measured with this clock, because RabbitMQ can't confirm events while it does not read them.
func (s *session) unblockedTime() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := time.Since(s.openedAt) - s.blockedFor
	if s.blocked.Load() {
		t -= time.Since(s.blockedSince)
	}
	return t
}

// countReturns empties s.returns. Any goroutine may call it.
func (s *session) countReturns() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.returns) > 0 { // never blocks, because only this function receives
		returned, _ := uuid.Parse((<-s.returns).MessageId) // no error, because the relay's messages have a UUID
		s.returnCounts[returned]++
	}
}

// takeReturn reports whether RabbitMQ returned an event because no queue is bound. Call it once for each message, after the confirm.
// RabbitMQ sends the returned message before the confirm, so it has then arrived. Returned messages are counted for each event, because the
// relay may send the same event twice.
func (s *session) takeReturn(id uuid.UUID) bool {
	s.countReturns()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.returnCounts[id] == 0 {
		return false
	}
	if s.returnCounts[id]--; s.returnCounts[id] == 0 {
		delete(s.returnCounts, id)
	}
	return true
}
