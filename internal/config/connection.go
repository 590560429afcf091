package config

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/connection"
)

// A URL often contains a password. So users can put it into a file of its own, and set --amqp-url-file instead of --amqp-url. The relay
// reads this file again for each new connection, so that it needs no restart after the password has changed.

// PoolConfig returns the configuration of a connection pool for the database with the outbox. For each new connection, the pool reads the
// URL from its file again, and also the files that the URL names, such as certificates.
func (d *Database) PoolConfig() (*pgxpool.Config, error) {
	return d.source().PoolConfig("database-url")
}

func (d *Database) source() Source { return Source{d.DatabaseURL, d.DatabaseURLFile} }

// HasListenURL reports whether --listen-url or --listen-url-file is set. If so, the relay receives notifications over a connection with
// this URL, and not with --database-url.
func (r *Relay) HasListenURL() bool { return r.ListenURL != "" || r.ListenURLFile != "" }

// ListenURLConfig returns the configuration of connections to --listen-url. For each new connection, the URL is read from its file again.
// Call ListenURLConfig only if [Relay.HasListenURL] returns true.
func (r *Relay) ListenURLConfig() (*pgxpool.Config, error) {
	return Source{r.ListenURL, r.ListenURLFile}.PoolConfig("listen-url")
}

// Source is the URL of a database, or the file that contains it. Outboxes with an equal Source are in the same database.
type Source struct{ URL, File string }

// PoolConfig returns the configuration of a connection pool. flag is the name of the flag that sets the URL, such as database-url; error
// messages contain it.
func (s Source) PoolConfig(flag string) (*pgxpool.Config, error) {
	parseURL := func() (*pgxpool.Config, error) {
		text, origin := s.URL, "--"+flag
		if s.File != "" {
			origin = fmt.Sprintf("--%s-file, %s", flag, s.File)
			var err error
			if text, err = readValueFile(s.File); err != nil {
				return nil, fmt.Errorf("%s: %w", origin, err)
			}
		}
		config, err := connection.ParseDatabaseURL(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", origin, err)
		}
		return config, nil
	}
	config, err := parseURL()
	if err != nil {
		return nil, err
	}
	config.BeforeConnect = func(_ context.Context, connConfig *pgx.ConnConfig) error {
		newConfig, err := parseURL() // the files may have changed
		if err != nil {
			return err
		}
		c := newConfig.ConnConfig
		connConfig.Host, connConfig.Port, connConfig.Fallbacks = c.Host, c.Port, c.Fallbacks
		connConfig.Database, connConfig.User, connConfig.Password = c.Database, c.User, c.Password
		connConfig.TLSConfig, connConfig.SSLNegotiation, connConfig.SSLCertMode = c.TLSConfig, c.SSLNegotiation, c.SSLCertMode
		return nil
	}
	return config, nil
}

// ReadAMQPURLs returns the URLs of the RabbitMQ nodes. If --amqp-url-file is set, each call reads this file again.
func (b *Broker) ReadAMQPURLs() ([]string, error) {
	if b.AMQPURLFile == "" {
		return b.AMQPURLs, nil
	}
	text, err := readValueFile(b.AMQPURLFile)
	if err != nil {
		return nil, fmt.Errorf("--amqp-url-file, %s: %w", b.AMQPURLFile, err)
	}
	return splitURLs(text), nil
}

// readValueFile returns the value of a setting from a file that contains only this value, such as a URL or a token. It removes white space
// around the value, such as the line break at the end.
func readValueFile(path string) (string, error) {
	text, err := os.ReadFile(filepath.Clean(path))
	if err != nil {
		return "", fmt.Errorf("can't be read: %w", withoutPath(err))
	}
	value := strings.TrimSpace(string(text))
	if value == "" {
		return "", errors.New("is empty")
	}
	return value, nil
}

// readFlagFile reads the value of a flag from a file. For example, the user can set --api-token-file instead of --api-token. readFlagFile
// adds a problem and returns false if the file can't be read, or if both flags are set. flagHasValue says whether the flag itself has a
// value, which may be its default.
func (l *Loader) readFlagFile(flag, file string, flagHasValue bool) (value string, ok bool) {
	if flagHasValue && l.originOf(flag) != byDefault {
		l.AddProblem(flag+"-file", file, "must not be set together with "+l.fullName(flag))
		return "", false
	}
	value, err := readValueFile(file)
	if err != nil {
		l.AddProblem(flag+"-file", file, err.Error())
		return "", false
	}
	return value, true
}
