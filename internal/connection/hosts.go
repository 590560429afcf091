package connection

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox-relay/outbox-relay/sql"
)

// hostInterval is the time that a host of a URL has to answer before the next one is tried, too. It is also the time between two attempts
// with the same host.
const hostInterval = 500 * time.Millisecond

// host is one of the servers that a URL names.
type host struct {
	name string
	port uint16
}

// server is a host that has answered.
type server struct {
	host      host
	startedAt string // when PostgreSQL started; the same for hosts that lead to one server, such as two poolers
}

// Connect is like [pgx.ConnectConfig], but if config has several hosts, one that does not answer delays the next only for half a second.
func Connect(ctx context.Context, config *pgx.ConnConfig) (*pgx.Conn, error) {
	if hosts := listHosts(&config.Config); len(hosts) > 1 {
		found, err := findHost(ctx, &config.Config, hosts)
		if err != nil {
			return nil, err
		}
		config = config.Copy()
		keepHost(&config.Config, found.host)
	}
	return pgx.ConnectConfig(ctx, config)
}

// NameDatabase returns the hosts and the database of c without any secret, such as "db1:5432,db2:5432/shop".
func NameDatabase(c *pgx.ConnConfig) string {
	var addresses []string
	for _, h := range listHosts(&c.Config) {
		addresses = append(addresses, net.JoinHostPort(h.name, strconv.Itoa(int(h.port))))
	}
	return strings.Join(addresses, ",") + "/" + cmp.Or(c.Database, c.User)
}

// listHosts returns the hosts of c in the order of the URL.
func listHosts(c *pgconn.Config) []host {
	hosts := []host{{c.Host, c.Port}}
	for _, f := range c.Fallbacks {
		if h := (host{f.Host, f.Port}); !slices.Contains(hosts, h) { // pgx lists a host twice if TLS is optional
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// keepHost removes all hosts from c except h, which must be one of them.
func keepHost(c *pgconn.Config, h host) {
	kept := append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...)
	kept = slices.DeleteFunc(kept, func(f *pgconn.FallbackConfig) bool { return host{f.Host, f.Port} != h })
	c.Host, c.Port, c.TLSConfig, c.Fallbacks = h.name, h.port, kept[0].TLSConfig, kept[1:]
}

// findHost returns the first host that accepts a connection and matches target_session_attrs. It tries the next host as soon as one has
// failed, or after hostInterval. It returns an error when all have failed. Until then it repeats failed attempts, because a standby may
// be promoted while the old primary does not answer.
func findHost(ctx context.Context, c *pgconn.Config, hosts []host) (server, error) {
	var attempts sync.WaitGroup
	defer attempts.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	type result struct {
		index     int
		startedAt string
		err       error
	}
	results := make(chan result, len(hosts)) // never full, because each host has one attempt at a time
	try := func(i int) {
		attempts.Go(func() {
			startedAt, err := tryHost(ctx, c, hosts[i])
			results <- result{i, startedAt, err}
		})
	}
	tick := time.NewTicker(hostInterval)
	defer tick.Stop()
	errs := make(hostErrors, len(hosts))
	var toRepeat []int
	for next := 0; slices.Contains(errs, nil); next++ {
		if next < len(hosts) {
			try(next)
		}
		select {
		case r := <-results:
			if r.err == nil {
				return server{hosts[r.index], r.startedAt}, nil
			}
			errs[r.index] = r.err
			if sql.ErrorCode(r.err) != "28P01" { // invalid_password
				toRepeat = append(toRepeat, r.index)
			}
		case <-tick.C:
			for _, i := range toRepeat {
				try(i)
			}
			toRepeat = nil
		}
	}
	return server{}, errs
}

// tryHost asks one host of c when its server started. The connection can't be kept, because a pool opens its own.
func tryHost(ctx context.Context, c *pgconn.Config, h host) (startedAt string, err error) {
	c = c.Copy()
	c.AfterConnect, c.OnNotification = nil, nil
	keepHost(c, h)
	conn, err := pgconn.ConnectConfig(ctx, c)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	defer func() { _ = conn.Close(ctx) }()
	results, err := conn.Exec(ctx, "select extract(epoch from pg_catalog.pg_postmaster_start_time())").ReadAll()
	if err != nil {
		return "", fmt.Errorf("reading the start time of %s: %w", h.name, err)
	}
	return string(results[0].Rows[0][0]), nil
}

// hostErrors contains the connection error of each host.
type hostErrors []error

func (e hostErrors) Unwrap() []error { return e }

func (e hostErrors) Error() string {
	texts := make([]string, len(e))
	for i, err := range e {
		texts[i] = ShortenError(err).Error()
	}
	return strings.Join(texts, "; ")
}
