package limit_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/outbox-relay/outbox-relay/internal/operations/limit"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// More clients connect than the server keeps, and none sends the body that it has announced. The oldest are closed, except the one with a
// turn, and each newcomer is served.
func TestNewConnectionReplacesTheOldestWithoutATurn(t *testing.T) {
	turns := limit.NewTurns(1)
	const extra = 5
	began := make(chan struct{})
	cancelled := make(chan string, limit.MaxConnections+extra)
	server := httptest.NewUnstartedServer(nil)
	server.Config = limit.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/0" {
			release, err := turns.Take(r.Context(), stacktest.Timeout)
			if err != nil {
				t.Error(err)
				return
			}
			defer release()
		}
		began <- struct{}{}
		select {
		case <-r.Context().Done():
			cancelled <- r.URL.Path
		case <-t.Context().Done():
		}
	}))
	server.Config.ReadHeaderTimeout = 0 // a busy machine may stall the test for longer
	server.Start()
	t.Cleanup(server.Close)

	var clients []net.Conn
	for i := range limit.MaxConnections + extra {
		client, err := net.Dial("tcp", server.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = client.Close() })
		clients = append(clients, client)
		fmt.Fprintf(client, "POST /%d HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n", i)
		stacktest.Await(t, began, "the request is served")
		if i < limit.MaxConnections {
			continue
		}
		oldest := i - limit.MaxConnections + 1
		if path := stacktest.Await(t, cancelled, "a request is cancelled"); path != fmt.Sprint("/", oldest) {
			t.Fatalf("request %s is cancelled, want /%d", path, oldest)
		}
		if answer, _ := io.ReadAll(clients[oldest]); len(answer) > 0 {
			t.Fatalf("its connection was not closed, but has answered %q", answer)
		}
	}
}

func TestRequestWaitsForATurn(t *testing.T) {
	turns := limit.NewTurns(1)
	release, err := turns.Take(t.Context(), stacktest.Timeout)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := turns.Take(t.Context(), time.Millisecond); !errors.Is(err, limit.ErrBusy) {
		t.Errorf("while the turn is taken: %v", err)
	}
	release()
	if _, err := turns.Take(t.Context(), stacktest.Timeout); err != nil {
		t.Errorf("after it was released: %v", err)
	}
}
