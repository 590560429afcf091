// Package connection contains what the package relay and the commands both need to connect to servers: it parses URLs, prepares sessions
// of PostgreSQL, and explains errors. Its messages never contain a password.
package connection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/sql"
)

// Timeout is the timeout for connecting to PostgreSQL if the URL does not set connect_timeout.
const Timeout = 10 * time.Second

// ForRelay returns a copy of a pool's configuration for the connections of a relay. They notice within half a minute that the server is
// dead, and have the given application_name. Hooks that observe the owner's connections are removed. The original does not change.
func ForRelay(original *pgxpool.Config, applicationName string) *pgxpool.Config {
	pool := original.Copy()
	pool.MinConns, pool.MinIdleConns = 0, 0
	pool.AfterConnect, pool.PrepareConn, pool.AfterRelease, pool.BeforeClose = nil, nil, nil, nil
	c := pool.ConnConfig
	c.Tracer, c.OnNotification = nil, nil
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, Timeout)
	if c.DefaultQueryExecMode == pgx.QueryExecModeExec || c.DefaultQueryExecMode == pgx.QueryExecModeSimpleProtocol {
		c.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe // prepares no statements either, but knows the types of parameters
	}
	c.DescriptionCacheCapacity = cmp.Or(c.DescriptionCacheCapacity, 512) // pgx's default
	dial := c.DialFunc
	c.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if tcp, ok := conn.(*net.TCPConn); ok && err == nil {
			// Like net.Dialer, ignore an error, because some systems lack these options.
			_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 3})
		}
		return conn, err
	}
	PrepareSessions(c)
	c.RuntimeParams["application_name"] = applicationName
	return pool
}

// KeepBetweenScans changes pgx's default limits for the age and the idle time of connections, so that an idle relay does not have to prepare
// new sessions, and stays visible in pg_stat_activity, but soon closes those that only a burst has needed. Other values are the user's choice, and do not change.
func KeepBetweenScans(pool *pgxpool.Config, scanInterval time.Duration) {
	const defaultLifetime, defaultIdleTime, forever = time.Hour, 30 * time.Minute, 100 * 365 * 24 * time.Hour
	if pool.MaxConnLifetime == defaultLifetime {
		pool.MaxConnLifetime = forever
	}
	if pool.MaxConnIdleTime == defaultIdleTime {
		pool.MaxConnIdleTime = time.Minute + 2*scanInterval
	}
}

// Open opens a single connection with the configuration of a pool. Like the pool, it first calls BeforeConnect, which may set a new password.
func Open(ctx context.Context, poolConfig *pgxpool.Config) (*pgx.Conn, error) {
	connConfig := poolConfig.ConnConfig.Copy()
	if poolConfig.BeforeConnect != nil {
		if err := poolConfig.BeforeConnect(ctx, connConfig); err != nil {
			return nil, err
		}
	}
	return pgx.ConnectConfig(ctx, connConfig)
}

// ExplainError adds the user, the database and the names of the settings to a connection error, and for common errors also a remedy.
func ExplainError(err error) error {
	connectErr, ok := errors.AsType[*pgconn.ConnectError](err)
	if !ok {
		return err
	}
	remedy := map[string]string{
		"28000": "; correct the user, or allow it to connect: pg_hba.conf, alter role ... login",
		"28P01": "; correct the user or its password",
		"3D000": "; correct the database's name, or create it",
		"42501": "; grant connect on the database to the user",
		"42704": "; remove this parameter from the URL",
		"53300": "; raise the connection limit of the role, the database or the server (max_connections)",
	}[sql.ErrorCode(err)]
	return fmt.Errorf("connecting to PostgreSQL as user %q, database %q (--database-url, DATABASE_URL or libpq's PG* variables): %w%s",
		connectErr.Config.User, cmp.Or(connectErr.Config.Database, connectErr.Config.User), ShortenError(err), remedy)
}

// ShortenError puts a connection error of pgx into one line. The original has a line for each address that pgx has tried, and often
// two if TLS is optional.
func ShortenError(err error) error {
	if errs, ok := errors.AsType[hostErrors](err); ok {
		return errors.New(errs.Error())
	}
	var connectErr *pgconn.ConnectError
	if !errors.As(err, &connectErr) {
		return err
	}
	lines := strings.Split(connectErr.Unwrap().Error(), "\n")
	slices.Sort(lines)
	lines = slices.Compact(lines)
	withoutTLS := slices.DeleteFunc(slices.Clone(lines), func(line string) bool {
		return strings.HasSuffix(line, "tls error: server refused TLS connection")
	})
	if len(withoutTLS) > 0 {
		lines = withoutTLS
	}
	return errors.New(strings.Join(lines, "; "))
}

// Close closes the connection, even if ctx is done. It waits up to a second for the server.
func Close(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = conn.Close(ctx)
}
