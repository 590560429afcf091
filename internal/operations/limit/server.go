// Package limit bounds the memory that HTTP requests can take from the relay, however many clients there are, and however slow they are.
//
// Everybody who can connect can make the relay keep a request in memory. So [NewServer] limits the size of a request's headers, the number
// of connections, and the time that a client may take. A client with a token can also ask for answers of many megabytes, which stay in
// memory until it has read them. So handlers make such answers only while they hold one of a few [Turns].
package limit

import (
	"context"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// MaxConnections is the maximum number of open connections. It must be well above the number of all Turns together.
	MaxConnections = 64
	// maxHeaderBytes is the maximum size of a request's URL and headers. Many short headers take twenty times their size in memory.
	maxHeaderBytes = 16 << 10
	// socketBufferSize is the size in bytes of the kernel's buffer for an answer. By default it grows to megabytes for a client that does not
	// read, and it counts towards the memory limit of a container.
	socketBufferSize = 128 << 10

	// headerTimeout is the time in which a client has to send the headers of a request.
	headerTimeout = 5 * time.Second
	// requestTimeout is the time in which a client has to send a whole request, and to begin the next one on the same connection.
	requestTimeout = 30 * time.Second
	// AnswerTimeout is the time after a request's headers in which its answer has to be made and read. See also [RemoveAnswerTimeout].
	AnswerTimeout = 30 * time.Second
)

// NewServer returns a server with these limits.
//
// If a client connects while MaxConnections are open, the server closes the connection that has been unused for the longest time, and
// cancels the context of its request. It does not make the new client wait, because then a few silent clients would make the health checks
// fail, and Kubernetes would restart the relay. It never closes the connection of a request that holds a turn.
func NewServer(handler http.Handler) *http.Server {
	all := &connections{open: map[net.Conn]*connection{}}
	return &http.Server{
		Handler:           handler,
		MaxHeaderBytes:    maxHeaderBytes,
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       requestTimeout,
		WriteTimeout:      AnswerTimeout,
		ConnContext:       all.add,
		ConnState:         all.recordState,
	}
}

// RemoveAnswerTimeout lets an answer take any time. It is for requests of operators that may run for hours.
func RemoveAnswerTimeout(w http.ResponseWriter) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // it fails only if w has no deadline, or its connection is closed
}

// connections contains the open connections of a server.
type connections struct {
	mu   sync.Mutex
	open map[net.Conn]*connection
}

// connection is the state of an open connection. The contexts of its requests contain it, with the key connectionKey{}.
type connection struct {
	cancel    context.CancelFunc // ends the context of its request
	usedAt    time.Time          // when it was opened, or a request last began or ended; guarded by connections.mu
	holdsTurn atomic.Bool
}

type connectionKey struct{}

// add makes room for a new connection, and returns the context for its requests.
func (all *connections) add(ctx context.Context, socket net.Conn) context.Context {
	if tcp, ok := socket.(*net.TCPConn); ok {
		_ = tcp.SetWriteBuffer(socketBufferSize) // after an error the connection works with the default
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if len(all.open) >= MaxConnections {
		all.closeLeastRecentlyUsed()
	}
	c := &connection{usedAt: time.Now()}
	ctx, c.cancel = context.WithCancel(ctx)
	all.open[socket] = c
	return context.WithValue(ctx, connectionKey{}, c)
}

// closeLeastRecentlyUsed closes one connection that holds no turn. The caller holds all.mu.
func (all *connections) closeLeastRecentlyUsed() {
	var oldest net.Conn
	for socket, c := range all.open {
		if !c.holdsTurn.Load() && (oldest == nil || c.usedAt.Before(all.open[oldest].usedAt)) {
			oldest = socket
		}
	}
	if oldest != nil {
		_ = oldest.Close()
		all.remove(oldest)
	}
}

// recordState is called by the server whenever a request begins or ends, and when a connection was closed.
func (all *connections) recordState(socket net.Conn, state http.ConnState) {
	all.mu.Lock()
	defer all.mu.Unlock()
	switch c := all.open[socket]; {
	case c == nil: // it was closed to make room
	case state == http.StateClosed:
		all.remove(socket)
	default:
		c.usedAt = time.Now()
	}
}

// remove forgets a closed connection, and cancels its request. The caller holds all.mu.
func (all *connections) remove(socket net.Conn) {
	all.open[socket].cancel()
	delete(all.open, socket)
}
