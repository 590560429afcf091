package publisher

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
)

// newPipedSocket returns a socket, and the other end of its connection, which has no buffer.
func newPipedSocket(t *testing.T) (*socket, net.Conn) {
	near, peer := net.Pipe()
	t.Cleanup(func() { _ = near.Close() })
	s := newSocket(near, func() {})
	go s.flush(t.Context())
	return s, peer
}

func TestFullSocketGivesNoTurn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, peer := newPipedSocket(t)
		for range 2 { // the first message is being sent, and the second one fills the buffer
			<-s.turn
			_, _ = s.Write(make([]byte, writeBufferSize))
			s.endTurn()
			synctest.Wait()
		}
		if len(s.turn) > 0 {
			t.Fatal("a full buffer takes more")
		}
		if _, err := io.CopyN(io.Discard, peer, writeBufferSize); err != nil {
			t.Fatal(err)
		}
		<-s.turn
	})
}

func TestBatchIsSentWithOneWrite(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, peer := newPipedSocket(t)
		s.beginBatch()
		for _, part := range []string{"one", "two"} {
			_, _ = s.Write([]byte(part))
			synctest.Wait()
		}
		s.endBatch()
		got := make([]byte, 10)
		if n, err := peer.Read(got); string(got[:n]) != "onetwo" {
			t.Error(string(got[:n]), err)
		}
	})
}
