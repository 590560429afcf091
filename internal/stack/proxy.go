package stack

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Proxy forwards TCP connections to a server, and can simulate failures of the network. It has one goroutine that accepts connections, and
// two for each connection, or four with a delay. Close waits for them. Any goroutine may call its methods.
type Proxy struct {
	URL string // the server's URL, but with the address of the proxy

	address, server string
	goroutines      sync.WaitGroup
	roundTrip       atomic.Int64 // the time.Duration of SetDelay

	mu       sync.Mutex
	changed  sync.Cond    // signals that a connection was closed or is no longer stalled
	listener net.Listener // nil after Cut
	stalled  Direction    // in which nothing is forwarded on new connections
	stallAt  []byte       // a connection stalls when this text is about to be forwarded; nil if none does
	conns    map[*proxyConn]struct{}
	accepted int // number of connections that were accepted so far
}

// proxyConn is a connection from a client, and the one to the server that belongs to it. The proxy's mutex guards all fields except client.
type proxyConn struct {
	client  net.Conn
	server  net.Conn  // nil until the proxy has connected to the server
	listens bool      // whether the client has sent LISTEN to PostgreSQL
	stalled Direction // the directions in which the proxy holds data back
	closed  bool
}

// Direction is a set of the directions in which data flows.
type Direction int

// The directions.
const (
	ToServer Direction = 1 << iota
	ToClient
	bothWays = ToServer | ToClient
)

// NewProxy starts a proxy for the server of a URL, on a free loopback port.
func NewProxy(serverURL string) (*Proxy, error) {
	u, err := url.Parse(serverURL)
	if err != nil || u.Port() == "" {
		return nil, errors.New("the proxy needs a URL with a port")
	}
	port, err := FreePort()
	if err != nil {
		return nil, err
	}
	p := &Proxy{
		address: net.JoinHostPort("127.0.0.1", strconv.Itoa(port)),
		server:  u.Host,
		conns:   map[*proxyConn]struct{}{},
	}
	p.changed.L = &p.mu
	u.Host = p.address
	p.URL = u.String()
	return p, p.Resume()
}

// Close closes all connections, and waits for the proxy's goroutines.
func (p *Proxy) Close() {
	p.Cut()
	p.goroutines.Wait()
}

// Cut closes all connections and refuses new ones, as if the server's process had died.
func (p *Proxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.listener != nil {
		_ = p.listener.Close()
		p.listener = nil
	}
	for c := range p.conns {
		p.close(c)
	}
}

// Stall makes the proxy stop forwarding, as if the network dropped all packets. The proxy keeps all connections open, even if one side
// closes, and accepts new ones. Data that was read before Stall returns may still be forwarded. Other data is forwarded after Resume.
func (p *Proxy) Stall() { p.StallOneWay(bothWays) }

// StallOneWay is like Stall, but only for the data that flows in the direction d.
func (p *Proxy) StallOneWay(d Direction) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stalled = d
	p.stallOpen(d, false)
}

// StallOpen stalls the connections that are open now, but not new ones, like a firewall that has lost its state.
func (p *Proxy) StallOpen() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stallOpen(bothWays, false)
}

// StallListeners stalls the open connections to PostgreSQL on which a client listens for notifications.
func (p *Proxy) StallListeners() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stallOpen(bothWays, true)
}

// StallAt stalls each connection from now on as soon as its data contains text, such as a part of a statement.
func (p *Proxy) StallAt(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stallAt = []byte(text)
}

// stallOpen stalls the open connections, or only those that listen for notifications. The caller has locked p.mu.
func (p *Proxy) stallOpen(d Direction, listenersOnly bool) {
	for c := range p.conns {
		if c.listens || !listenersOnly {
			c.stalled |= d
		}
	}
}

// Resume makes the proxy forward all connections again, after any of the methods above.
func (p *Proxy) Resume() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stalled = 0
	p.stallAt = nil
	for c := range p.conns {
		c.stalled = 0
	}
	p.changed.Broadcast()
	if p.listener != nil {
		return nil
	}
	listener, err := net.Listen("tcp", p.address)
	// The port may be in use for a moment after Cut: if another goroutine is starting a process, that process has a copy of the listener
	// until its program runs.
	for deadline := time.Now().Add(startTimeout); errors.Is(err, syscall.EADDRINUSE) && time.Now().Before(deadline); {
		time.Sleep(time.Millisecond)
		listener, err = net.Listen("tcp", p.address)
	}
	if err != nil {
		return fmt.Errorf("starting a proxy: %w", err)
	}
	p.listener = listener
	p.goroutines.Go(func() { p.accept(listener) })
	return nil
}

// SetDelay adds roundTrip to each round trip, on open and new connections, without limiting the throughput.
// SetDelay(0) ends the delay; Resume does not.
func (p *Proxy) SetDelay(roundTrip time.Duration) { p.roundTrip.Store(int64(roundTrip)) }

// Accepted returns the number of connections that the proxy has accepted so far.
func (p *Proxy) Accepted() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.accepted
}

// Open returns the number of open connections.
func (p *Proxy) Open() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.conns)
}

// accept accepts connections until the listener is closed.
func (p *Proxy) accept(listener net.Listener) {
	for {
		client, err := listener.Accept()
		if err != nil {
			return // Cut has closed the listener
		}
		p.mu.Lock()
		if p.listener != listener { // Cut was called after Accept had returned
			_ = client.Close()
		} else {
			c := &proxyConn{client: client, stalled: p.stalled}
			p.conns[c] = struct{}{}
			p.accepted++
			p.goroutines.Go(func() { p.connect(c) })
		}
		p.mu.Unlock()
	}
}

// connect connects to the server, and forwards data in both directions until one side closes the connection.
func (p *Proxy) connect(c *proxyConn) {
	defer p.lockAndClose(c)
	if !p.awaitResume(c, ToServer, nil) {
		return
	}
	server, err := net.Dial("tcp", p.server)
	if err != nil {
		return
	}
	p.mu.Lock()
	c.server = server
	if c.closed {
		_ = server.Close()
	}
	p.mu.Unlock()
	p.goroutines.Go(func() { p.forward(c, ToClient, c.client, server) })
	p.forward(c, ToServer, server, c.client)
}

// forward copies data from one side to the other, until one of them closes the connection.
func (p *Proxy) forward(c *proxyConn, d Direction, to, from net.Conn) {
	defer p.lockAndClose(c)
	w := &delayedWriter{to: to}
	defer w.flush()
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		if !p.awaitResume(c, d, buffer[:n]) || err != nil && n == 0 {
			return
		}
		if err := w.write(buffer[:n], oneWay(time.Duration(p.roundTrip.Load()), d)); err != nil {
			return
		}
	}
}

// awaitResume waits while the connection is stalled. It returns false if the connection was closed. The parameter data will be forwarded
// next; awaitResume looks for a LISTEN in it, and for the text of StallAt.
func (p *Proxy) awaitResume(c *proxyConn, d Direction, data []byte) bool {
	listens := bytes.Contains(data, []byte(`listen "`))
	p.mu.Lock()
	defer p.mu.Unlock()
	c.listens = c.listens || listens
	if p.stallAt != nil && bytes.Contains(data, p.stallAt) {
		c.stalled = bothWays
	}
	for c.stalled&d != 0 && !c.closed {
		p.changed.Wait()
	}
	return !c.closed
}

func (p *Proxy) lockAndClose(c *proxyConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.close(c)
}

// close closes both sides of a connection. The caller has locked p.mu.
func (p *Proxy) close(c *proxyConn) {
	if c.closed {
		return
	}
	c.closed = true
	delete(p.conns, c)
	_ = c.client.Close()
	if c.server != nil {
		_ = c.server.Close()
	}
	p.changed.Broadcast()
}
