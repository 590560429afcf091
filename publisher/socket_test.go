package publisher

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestSocketEndsTheWaitForRoom(t *testing.T) {
	t.Parallel()
	for name, free := range map[string]func(s *socket, peer net.Conn){
		"blocked":     func(s *socket, _ net.Conn) { s.setBlocked(true) },
		"aborted":     func(s *socket, _ net.Conn) { s.abort() },
		"read failed": func(s *socket, peer net.Conn) { _ = peer.Close(); _, _ = s.Read(make([]byte, 1)) },
		"read by the peer": func(_ *socket, peer net.Conn) {
			go func() { _, _ = io.Copy(io.Discard, peer) }()
		},
	} {
		t.Run(name, func(t *testing.T) {
			near, peer := net.Pipe() // has no buffer
			s := newSocket(near, time.Minute, func() {})
			defer func() {
				s.abort()
				s.wait()
				_ = peer.Close()
			}()
			if _, err := s.Write([]byte{1, 2}); err != nil {
				t.Fatal(err)
			}
			if _, err := peer.Read(make([]byte, 1)); err != nil { // so the second byte is being sent, and the buffer is empty
				t.Fatal(err)
			}
			if _, err := s.Write(make([]byte, writeBufferSize)); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			defer cancel()
			s.awaitRoom(ctx) // does not affect the next call
			written := make(chan struct{})
			go func() {
				defer close(written)
				s.awaitRoom(t.Context())
			}()
			select {
			case <-written:
				t.Fatal("did not wait")
			case <-time.After(20 * time.Millisecond):
			}
			free(s, peer)
			stacktest.Await(t, written, "the write goes on")
		})
	}
}

func TestSocketClosesWhenAllIsSent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // so that closeTimeout does not end while the machine is busy
		near, peer := net.Pipe()
		s := newSocket(near, time.Minute, func() {})
		if _, err := s.Write([]byte("farewell")); err != nil {
			t.Fatal(err)
		}
		_ = s.Close()
		got, err := io.ReadAll(peer)
		if string(got) != "farewell" || err != nil {
			t.Error(string(got), err)
		}
		s.wait()
		if _, err := s.Write([]byte("more")); err == nil {
			t.Error("it still takes bytes")
		}
	})
}

// If RabbitMQ stops reading, the socket is closed, even if heartbeats still arrive. It stays open while RabbitMQ blocks publishers.
func TestSocketGivesUpAPeerThatTakesNothing(t *testing.T) {
	t.Parallel()
	near, peer := net.Pipe()
	s := newSocket(near, 20*time.Millisecond, func() {})
	defer func() {
		s.abort()
		s.wait()
		_ = peer.Close()
	}()
	s.setBlocked(true)
	if _, err := s.Write([]byte("held back")); err != nil {
		t.Fatal(err)
	}
	time.Sleep(5 * s.writeTimeout)
	if _, err := s.Write([]byte("more")); err != nil {
		t.Errorf("given up while publishers are blocked: %v", err)
	}
	s.setBlocked(false)
	if _, err := s.Read(make([]byte, 1)); err == nil || !strings.Contains(err.Error(), "--confirm-timeout") {
		t.Errorf("reading: %v", err)
	}
}
