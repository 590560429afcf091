package publisher

import (
	"bytes"
	"context"
	"net"
	"sync"
	"sync/atomic"

	"github.com/outbox-relay/outbox-relay/internal/chans"
)

const (
	// writeBufferSize is the size in bytes at which the write buffer is full. A single message may exceed it.
	writeBufferSize = 1 << 20
	// minWriteSize is the number of bytes that are collected for one write to the network, unless their batch ends before.
	minWriteSize = 16 << 10
	// maxReadSize is the maximum number of bytes in one read (see maxReturns).
	maxReadSize = 4096
)

// writeBuffers contains empty write buffers, so that an idle socket need not keep one.
var writeBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// socket is the network connection that the AMQP client uses. It adds a write buffer, so that the client's writes never block. RabbitMQ
// may stop reading, for example during a memory alarm. Without the buffer the client would then block in a write, and hold locks that it
// needs to close the connection, to read confirms and to send heartbeats (amqp091-go#178, #222).
type socket struct {
	net.Conn
	beforeRead func()
	// turn contains a value while nobody writes a message and the buffer is not full. Receive it before a message, and call endTurn after it.
	turn    chan struct{}
	written chan struct{} // wakes flush
	batches atomic.Int32  // number of batches that are being written

	mu     sync.Mutex
	buffer *bytes.Buffer // data that is not sent to RabbitMQ yet; nil if there is none
	isFull bool          // whether the next turn has to wait for flush
}

func newSocket(conn net.Conn, beforeRead func()) *socket {
	s := &socket{Conn: conn, beforeRead: beforeRead, turn: make(chan struct{}, 1), written: make(chan struct{}, 1)}
	s.turn <- struct{}{}
	return s
}

func (s *socket) Read(p []byte) (int, error) {
	s.beforeRead()
	return s.Conn.Read(p[:min(len(p), maxReadSize)])
}

// Write appends p to the buffer.
func (s *socket) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.buffer == nil {
		s.buffer = writeBuffers.Get().(*bytes.Buffer)
	}
	if s.batches.Load() == 0 || s.buffer.Len()+len(p) >= minWriteSize {
		chans.Signal(s.written)
	}
	return s.buffer.Write(p)
}

// beginBatch makes the socket collect small messages until endBatch, because the AMQP client would send each with a system call of its own.
func (s *socket) beginBatch() { s.batches.Add(1) }

func (s *socket) endBatch() {
	s.batches.Add(-1)
	chans.Signal(s.written)
}

func (s *socket) endTurn() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isFull = s.buffer != nil && s.buffer.Len() >= writeBufferSize; !s.isFull {
		s.turn <- struct{}{}
	}
}

// flush sends the buffer to RabbitMQ until ctx is done or a write fails. Then a read fails, too, and its error says more.
func (s *socket) flush(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.written:
		}
		s.mu.Lock()
		data := s.buffer
		if s.isFull {
			s.turn <- struct{}{}
		}
		s.buffer, s.isFull = nil, false
		s.mu.Unlock()
		if data == nil {
			continue
		}
		if _, err := data.WriteTo(s.Conn); err != nil {
			return
		}
		if data.Cap() <= 2*writeBufferSize { // the memory of a very large message is freed
			writeBuffers.Put(data)
		}
	}
}
