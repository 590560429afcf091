package publisher

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// writeBufferSize is the size in bytes at which the write buffer is full. A single message may exceed it.
	writeBufferSize = 1 << 20
	// closeTimeout is the maximum time for sending the rest of the write buffer when a connection is closed, and for waiting for RabbitMQ's
	// answer.
	closeTimeout = time.Second
	// maxReadSize is the maximum number of bytes in one read (see maxReturns).
	maxReadSize = 4096
)

// writeBuffers contains empty write buffers, so that an idle socket need not keep one.
var writeBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// socket is the network connection that the AMQP client uses. It adds a write buffer, so that the client's writes never block. RabbitMQ
// may stop reading, for example during a memory alarm. Without the buffer the client would then block in a write, and hold locks that it
// needs to close the connection, to read confirms and to send heartbeats (amqp091-go#178, #222).
//
//   - Write appends to the buffer and never blocks. One goroutine sends the buffer to RabbitMQ. To limit the buffer, call awaitRoom before
//     each message.
//   - If RabbitMQ reads nothing for writeTimeout, the socket is closed, unless RabbitMQ blocks publishers. Heartbeats are not
//     enough to notice this, because RabbitMQ still sends them if a stuck queue keeps it from reading.
//   - If a Read fails, all later Writes fail, too.
type socket struct {
	net.Conn
	writeTimeout time.Duration // the socket is closed if RabbitMQ reads nothing for this long
	timedOut     atomic.Bool   // whether the socket was closed because of writeTimeout

	beforeRead func()       // called by Read
	lastRead   atomic.Int64 // when Read last returned, as Unix time in nanoseconds

	mu           sync.Mutex
	stateChanged sync.Cond     // signaled when buffer, blocked, closing or closeErr has changed
	buffer       *bytes.Buffer // data that was written, but not sent to RabbitMQ yet; nil if there is none
	blocked      bool          // whether RabbitMQ blocks publishers
	closing      bool          // whether Close was called
	closeErr     error         // why the socket is closed; nil if it is open

	flushEnded chan struct{} // closed when flush has returned
}

// newSocket returns a socket that uses conn, and starts the goroutine that sends the write buffer. This goroutine ends after Close or
// abort.
func newSocket(conn net.Conn, writeTimeout time.Duration, beforeRead func()) *socket {
	s := &socket{Conn: conn, writeTimeout: writeTimeout, beforeRead: beforeRead, flushEnded: make(chan struct{})}
	s.stateChanged.L = &s.mu
	go s.flush()
	return s
}

// awaitRoom waits while the buffer is full. It also returns when ctx is done, RabbitMQ blocks publishers, or the socket is closed.
func (s *socket) awaitRoom(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.buffer != nil && s.buffer.Len() >= writeBufferSize && !s.blocked && s.closeErr == nil && ctx.Err() == nil {
		stop := context.AfterFunc(ctx, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.stateChanged.Broadcast()
		})
		s.stateChanged.Wait()
		stop()
	}
}

// Write appends all of p to the buffer, or returns an error.
func (s *socket) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closeErr != nil {
		return 0, s.closeErr
	}
	if s.buffer == nil {
		s.buffer = writeBuffers.Get().(*bytes.Buffer)
	}
	s.stateChanged.Broadcast()
	return s.buffer.Write(p)
}

// flush sends the data in the buffer to RabbitMQ until the socket is closed. After Close it first sends the rest of the buffer.
func (s *socket) flush() {
	defer close(s.flushEnded)
	for {
		s.mu.Lock()
		for s.buffer == nil && !s.closing && s.closeErr == nil {
			s.stateChanged.Wait()
		}
		if s.buffer == nil || s.closeErr != nil {
			s.mu.Unlock()
			s.abort()
			return
		}
		sending := s.buffer
		s.buffer = nil
		s.stateChanged.Broadcast()
		s.mu.Unlock()
		if err := s.send(sending.Bytes()); err != nil {
			s.fail(err)
			return
		}
		if sending.Reset(); sending.Cap() <= 2*writeBufferSize { // the memory of a very large message is freed
			writeBuffers.Put(sending)
		}
	}
}

// send writes all of data to the connection.
func (s *socket) send(data []byte) error {
	for len(data) > 0 {
		s.mu.Lock()
		if !s.closing { // after Close, keep the deadline that Close has set
			_ = s.SetWriteDeadline(time.Now().Add(s.writeTimeout))
		}
		s.mu.Unlock()
		n, err := s.Conn.Write(data)
		data = data[n:]
		if err == nil || n > 0 && errors.Is(err, os.ErrDeadlineExceeded) {
			continue
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		s.mu.Lock()
		mayRetry := s.blocked && !s.closing
		s.mu.Unlock()
		if !mayRetry {
			s.timedOut.Store(true)
			return fmt.Errorf("RabbitMQ has read nothing for %s (--confirm-timeout)", s.writeTimeout)
		}
	}
	return nil
}

// sinceLastRead returns the time since RabbitMQ last sent something.
func (s *socket) sinceLastRead() time.Duration { return time.Since(time.Unix(0, s.lastRead.Load())) }

// Read reads from the connection. If this fails, for example because no heartbeat came in time, Read closes the socket.
func (s *socket) Read(p []byte) (int, error) {
	s.beforeRead()
	n, err := s.Conn.Read(p[:min(len(p), maxReadSize)])
	s.lastRead.Store(time.Now().UnixNano())
	if err != nil {
		s.abort()
		s.mu.Lock()
		defer s.mu.Unlock()
		if !errors.Is(s.closeErr, net.ErrClosed) { // a failed write has closed the connection, so return the error of the write
			err = s.closeErr
		}
	}
	return n, err
}

// setBlocked records whether RabbitMQ blocks publishers.
func (s *socket) setBlocked(blocked bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.blocked = blocked
	s.stateChanged.Broadcast()
}

// Close makes the flush goroutine send the rest of the buffer, and then close the socket. This takes at most closeTimeout. Close itself
// returns at once.
func (s *socket) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closing = true
	_ = s.SetWriteDeadline(time.Now().Add(closeTimeout))
	s.stateChanged.Broadcast()
	return nil
}

// abort closes the socket at once.
func (s *socket) abort() { s.fail(net.ErrClosed) }

// fail closes the socket at once because of err. If it is called several times, later Writes return the first error.
func (s *socket) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closeErr == nil {
		s.closeErr = err
	}
	_ = s.Conn.Close()
	s.stateChanged.Broadcast()
}

// wait waits until the flush goroutine has ended. Call it after Close or abort.
func (s *socket) wait() { <-s.flushEnded }
