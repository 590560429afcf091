package publisher

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// handshakeTimeout is the maximum time for connecting and opening the channel. The URL's parameter connection_timeout overrides it.
const handshakeTimeout = 10 * time.Second

// session is one connection with its channels. After its loss a new session is opened, so nothing of two connections can be mixed up.
type session struct {
	endpoint endpoint
	conn     *amqp.Connection
	socket   *socket
	frameMax int // maximum size of an AMQP frame in bytes, as negotiated with RabbitMQ

	spares           sparePool     // for events that may close their channel
	singleSpare      sparePool     // for events that may close the connection
	lastSpareConfirm atomic.Int64  // unblockedTime() when a spare channel last got a confirm
	nacked           chan struct{} // receives a value when RabbitMQ has rejected a message
	blocked          atomic.Bool   // whether RabbitMQ blocks publishers (connection.blocked)

	lost       chan struct{} // closed when the session is lost
	lossCause  error         // why the session was lost; may be read only after lost is closed
	lostOnce   sync.Once
	goroutines sync.WaitGroup // those that close waits for

	mu           sync.Mutex
	main         *channel
	channels     map[*channel]bool // all open channels in confirm mode
	openedAt     time.Time
	blockedSince time.Time     // when RabbitMQ began to block publishers; only valid while blocked is true
	blockedFor   time.Duration // total time for which RabbitMQ blocked publishers earlier, before the current block
}

// dialSession connects to an endpoint, opens the main channel, and calls prepare unless it is nil. It gives up when ctx is done, or after
// handshakeTimeout.
func (p *Publisher) dialSession(ctx context.Context, ep endpoint, prepare func(*session) error) (*session, error) {
	timeout := handshakeTimeout
	if ms := ep.uri.ConnectionTimeout; ms > 0 {
		timeout = time.Duration(ms) * time.Millisecond
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no answer in %s", timeout))
	defer cancel()

	s := &session{
		endpoint: ep, openedAt: time.Now(), spares: newSparePool(spareChannels), singleSpare: newSparePool(1),
		channels: map[*channel]bool{}, nacked: make(chan struct{}, 1), lost: make(chan struct{}),
	}
	// The AMQP handshake ignores ctx, so the socket is closed when ctx is done. keepOpen prevents this. It returns false if the socket was
	// already closed.
	keepOpen := func() bool { return true }
	err := s.dial(&p.opts, func(network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		s.socket = newSocket(conn, p.opts.ConfirmTimeout, s.readAllReturns)
		keepOpen = context.AfterFunc(ctx, s.socket.abort)
		return s.socket, nil
	})
	if err == nil {
		if err = s.start(prepare, p.setBlocked); err == nil && keepOpen() {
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
	return nil
}

// start starts the goroutine that runs watch, opens the main channel, and calls prepare unless it is nil.
func (s *session) start(prepare func(*session) error, onBlocked func(*session, amqp.Blocking)) error {
	connClosed := s.conn.NotifyClose(make(chan *amqp.Error, 1))
	blockings := s.conn.NotifyBlocked(make(chan amqp.Blocking, 16))
	s.goroutines.Go(func() { s.watch(connClosed, blockings, onBlocked) })
	if err := s.openMainChannel(); err != nil || prepare == nil {
		return err
	}
	return prepare(s)
}

// watch waits until the connection is closed, and then marks the session as lost. Meanwhile it records when RabbitMQ blocks and unblocks
// publishers.
func (s *session) watch(connClosed <-chan *amqp.Error, blockings <-chan amqp.Blocking, onBlocked func(*session, amqp.Blocking)) {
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
		case <-s.lost:
			return
		}
	}
}

// closeCause returns the reason why a connection was closed. err is RabbitMQ's error, or nil if this process has closed it.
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

// abortAfterTimeout closes the connection because RabbitMQ has not answered in time. A queue that gives no confirms soon keeps RabbitMQ from
// reading the connection, so it is not enough to close a channel.
func (s *session) abortAfterTimeout() {
	// RabbitMQ sends heartbeats at intervals of half the negotiated timeout (https://www.rabbitmq.com/docs/heartbeats).
	if since, heartbeat := s.socket.sinceLastRead(), s.conn.Config.Heartbeat; heartbeat > 0 && since > heartbeat*3/4 {
		s.abort(fmt.Errorf("RabbitMQ has sent nothing for %s, not even a heartbeat", since.Round(time.Second)))
		return
	}
	s.abort(errConfirmTimeout)
}

// limitRequest returns a timer that closes the connection unless it is stopped in time, because the AMQP client's requests have no timeout.
func (s *session) limitRequest() *time.Timer {
	return time.AfterFunc(max(s.socket.writeTimeout, handshakeTimeout), func() {
		if !s.blocked.Load() {
			s.abortAfterTimeout()
		}
	})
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
	s.goroutines.Wait()
}

// setBlocked records whether RabbitMQ blocks publishers.
func (s *session) setBlocked(blocked bool) {
	defer s.socket.setBlocked(blocked) // last, because a Publish that waits for room in the write buffer then looks at s.blocked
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
