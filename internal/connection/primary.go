package connection

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

var errPrimaryChanged = errors.New("another host of the URL has become the primary")

// Primary remembers which host of a URL accepts writes. If another server takes that role, it closes all connections to the previous
// host, because they would hang until their timeouts if this host is frozen. If the new host leads to the same server, they stay open
// until one of them stalls. With a single host it does nothing. Any goroutine may call Check.
type Primary struct {
	config *pgxpool.Config

	mu      sync.Mutex
	server                   // zero before the first connection
	sockets map[*socket]bool // the open connections
}

// FollowPrimary changes config so that its connections lead to the host that accepts writes, also those of later copies of config.
func FollowPrimary(config *pgxpool.Config) *Primary {
	p := &Primary{config: config, sockets: map[*socket]bool{}}
	first := config.BeforeConnect
	config.BeforeConnect = func(ctx context.Context, c *pgx.ConnConfig) error {
		if first != nil { // may change the hosts
			if err := first(ctx, c); err != nil {
				return err
			}
		}
		return p.chooseHost(ctx, &c.Config)
	}
	return p
}

// Check looks for a new primary if a statement has had no answer for half a second. Otherwise it sends nothing. A statement that is only
// slow is not interrupted, unless its host has been replaced.
func (p *Primary) Check(ctx context.Context) {
	p.mu.Lock()
	sockets := slices.Collect(maps.Keys(p.sockets))
	p.mu.Unlock()
	if !slices.ContainsFunc(sockets, (*socket).isStalled) {
		return
	}
	_ = p.config.BeforeConnect(ctx, p.config.ConnConfig.Copy()) // if there is no primary, the statement's timeout reports the outage
	p.mu.Lock()
	defer p.mu.Unlock()
	if slices.ContainsFunc(sockets, func(s *socket) bool { return s.host != p.host && s.isStalled() }) {
		p.closeOtherHosts()
	}
}

// chooseHost finds the primary, beginning with the last known one, and removes the other hosts from c.
func (p *Primary) chooseHost(ctx context.Context, c *pgconn.Config) error {
	hosts := listHosts(c)
	if len(hosts) == 1 {
		return nil
	}
	p.mu.Lock()
	if i := slices.Index(hosts, p.host); i > 0 {
		hosts[0], hosts[i] = hosts[i], hosts[0]
	}
	p.mu.Unlock()
	if c.ValidateConnect == nil {
		c.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
	}
	found, err := findHost(ctx, c, hosts)
	if err != nil {
		return err
	}
	p.setServer(found)
	keepHost(c, found.host)
	c.DialFunc = p.trackSockets(found.host, c.DialFunc)
	return nil
}

// setServer records the primary. If it is another server than before, setServer closes the connections to other hosts.
func (p *Primary) setServer(found server) {
	p.mu.Lock()
	defer p.mu.Unlock()
	hasChanged := p.startedAt != found.startedAt
	p.server = found
	if hasChanged {
		p.closeOtherHosts()
	}
}

// closeOtherHosts closes the connections that do not lead to p.host. The caller holds p.mu.
func (p *Primary) closeOtherHosts() {
	for s := range p.sockets {
		if s.host != p.host {
			s.isOutdated.Store(true)
			_ = s.Conn.Close()
			delete(p.sockets, s)
		}
	}
}

// trackSockets returns a function that calls dial and adds the connection to p.sockets. It fails if h is no longer the primary. This
// matters because pgx dials to cancel the statement of a broken connection, which meanwhile keeps its place in the pool.
func (p *Primary) trackSockets(h host, dial pgconn.DialFunc) pgconn.DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		p.mu.Lock()
		isPrimary := p.host == h
		p.mu.Unlock()
		if !isPrimary {
			return nil, errPrimaryChanged
		}
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.host != h {
			_ = conn.Close()
			return nil, errPrimaryChanged
		}
		s := &socket{Conn: conn, primary: p, host: h}
		p.sockets[s] = true
		return s, nil
	}
}

// socket is a network connection that records since when it has waited for an answer.
type socket struct {
	net.Conn
	primary    *Primary
	host       host
	sentAt     atomic.Pointer[time.Time] // time of the last write; nil if data has arrived since
	isOutdated atomic.Bool               // whether it was closed because the primary has changed
}

func (s *socket) Write(data []byte) (int, error) {
	now := time.Now()
	s.sentAt.Store(&now)
	n, err := s.Conn.Write(data)
	return n, s.explain(err)
}

func (s *socket) Read(data []byte) (int, error) {
	n, err := s.Conn.Read(data)
	if n > 0 {
		s.sentAt.Store(nil)
	}
	return n, s.explain(err)
}

func (s *socket) Close() error {
	s.primary.mu.Lock()
	delete(s.primary.sockets, s)
	s.primary.mu.Unlock()
	return s.Conn.Close()
}

// isStalled reports whether the last write has had no answer for hostInterval.
func (s *socket) isStalled() bool {
	sentAt := s.sentAt.Load()
	return sentAt != nil && time.Since(*sentAt) > hostInterval
}

// explain replaces err by its cause if the primary has changed.
func (s *socket) explain(err error) error {
	if err != nil && s.isOutdated.Load() {
		return errPrimaryChanged
	}
	return err
}
