package publisher

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	// handshakeTimeout is the maximum time for connecting and opening the channel. The URL's parameter connection_timeout overrides it.
	handshakeTimeout = 10 * time.Second
	// closeTimeout is the maximum time to wait for RabbitMQ's answer when the relay closes the connection.
	closeTimeout = time.Second
)

// session is one connection with its channels. After its loss a new session is opened, so nothing of two connections can be mixed up.
type session struct {
	opts     *Options
	history  *history
	endpoint endpoint

	ctx        context.Context         // done when the session is lost; its cause says why
	abort      context.CancelCauseFunc // ends ctx, and closes the connection without waiting for RabbitMQ
	goroutines sync.WaitGroup

	closing     chan struct{} // closed when close begins; from then on isSeparated may be read
	isSeparated bool          // the result of Publisher.onLoss

	conn      *amqp.Connection
	socket    *socket
	frameMax  int                // maximum size of a frame in bytes, as negotiated with RabbitMQ
	blockings chan amqp.Blocking // says when RabbitMQ begins and stops to block publishers
	blocked   atomic.Bool        // whether it does so now

	nacked                   chan struct{} // receives a value when RabbitMQ has rejected a message
	spares, spareForSuspects chan *message // hand a message to the goroutine of a free spare channel

	mu           sync.Mutex
	main, former *channel // former is the main channel that was replaced last, or nil
	inFlight     map[deliveryKey]*delivery
}

// dial connects to an endpoint, and calls prepare. It gives up when ctx is done, or after handshakeTimeout.
func (p *Publisher) dial(ctx context.Context, ep endpoint, prepare func(*session) error) (*session, error) {
	timeout := cmp.Or(time.Duration(max(ep.uri.ConnectionTimeout, 0))*time.Millisecond, handshakeTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no answer in %s", timeout))
	defer cancel()
	s := &session{
		opts: &p.opts, history: &p.history, endpoint: ep, closing: make(chan struct{}),
		nacked: make(chan struct{}, 1), spares: make(chan *message), spareForSuspects: make(chan *message), inFlight: map[deliveryKey]*delivery{},
	}
	s.ctx, s.abort = context.WithCancelCause(context.WithoutCancel(ctx))
	keepOpen := context.AfterFunc(ctx, func() { s.abort(context.Cause(ctx)) }) // because the AMQP client takes no context
	err := s.open(prepare)
	if keepOpen() && err == nil {
		return s, nil
	}
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if len(s.blockings) > 0 { // RabbitMQ then does not answer checkWritePermission
		err = errors.New("RabbitMQ blocks publishers, probably because of a memory or disk alarm")
	}
	s.close()
	return nil, err
}

// open opens the connection, calls prepare, and starts the goroutines of the channels.
func (s *session) open(prepare func(*session) error) (err error) {
	config := amqp.Config{Dial: s.openSocket, Properties: amqp.NewConnectionProperties()}
	config.Properties["product"] = "outbox-relay"
	config.Properties.SetClientConnectionName(s.opts.Instance)
	if config.TLSClientConfig, err = s.opts.tlsConfig(s.endpoint.uri); err != nil {
		return err
	}
	conn, err := amqp.DialConfig(s.endpoint.url, config)
	if err != nil {
		return explainDialError(err, s.endpoint.uri)
	}
	s.conn, s.frameMax, s.blockings = conn, conn.Config.FrameSize, conn.NotifyBlocked(make(chan amqp.Blocking, 16))
	if err := prepare(s); err != nil {
		return err
	}
	if err := s.replaceMainChannel(); err != nil {
		return err
	}
	s.goroutines.Go(func() { s.abort(s.keepMainChannel()) })
	for range spareChannels {
		s.goroutines.Go(func() { s.runSpareChannel(s.spares) })
	}
	s.goroutines.Go(func() { s.runSpareChannel(s.spareForSuspects) })
	return nil
}

func (s *session) openSocket(network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(s.ctx, network, address)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(s.ctx, func() { _ = conn.Close() })
	s.socket = newSocket(conn, s.readMainReturns)
	s.goroutines.Go(func() { s.socket.flush(s.ctx) })
	return s.socket, nil
}

// close closes the connection, and waits until the session's goroutines have ended.
func (s *session) close() {
	close(s.closing)
	if s.conn != nil && s.ctx.Err() == nil && !s.blocked.Load() { // otherwise RabbitMQ would not answer
		defer time.AfterFunc(closeTimeout, func() { s.abort(errStopping) }).Stop()
		_ = s.conn.Close()
	}
	s.abort(errStopping)
	s.goroutines.Wait()
}
