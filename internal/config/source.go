package config

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/connection"
)

// Source is a secret value, such as a URL, or the file that contains it: --amqp-url or --amqp-url-file. The relay reads the file again for
// each new connection, so that it needs no restart after a password has changed. Outboxes with an equal Source are in the same database.
type Source struct{ URL, File string }

func (d *Database) source() Source { return Source{d.DatabaseURL, d.DatabaseURLFile} }

// read returns the value. It removes white space around the contents of a file, such as the line break at the end.
func (s Source) read() (string, error) {
	if s.File == "" {
		return s.URL, nil
	}
	if s.URL != "" {
		return "", errors.New("must not be set together with the same setting without -file")
	}
	text, err := os.ReadFile(filepath.Clean(s.File))
	if err != nil {
		return "", unreadable(err)
	}
	value := strings.TrimSpace(string(text))
	if value == "" {
		return "", fmt.Errorf("%s is empty", s.File)
	}
	return value, nil
}

// unreadable returns the error for a file that can't be read. It leaves out the path, which may be a secret in the wrong setting.
func unreadable(err error) error {
	if pathErr, ok := errors.AsType[*os.PathError](err); ok {
		err = pathErr.Err
	}
	return fmt.Errorf("can't be read: %w", err)
}

func (s Source) readURLs() ([]string, error) {
	text, err := s.read()
	return splitURLs(text), err
}

func (s Source) parse() (*pgxpool.Config, error) {
	text, err := s.read()
	if err != nil {
		return nil, err
	}
	config, err := connection.ParseDatabaseURL(text)
	switch {
	case err != nil && s.File != "":
		return nil, fmt.Errorf("the value in %s %w", s.File, err)
	case err != nil && text == "":
		return nil, fmt.Errorf("libpq's PG* variables are used instead, and they are wrong: %w", err)
	}
	return config, err
}

// PoolConfig returns the configuration of a connection pool. For each new connection, the pool reads the URL from its file again, and also
// the files that the URL names, such as certificates.
func (s Source) PoolConfig() (*pgxpool.Config, error) {
	config, err := s.parse()
	if err != nil {
		return nil, err
	}
	config.BeforeConnect = func(_ context.Context, connConfig *pgx.ConnConfig) error {
		newConfig, err := s.parse()
		if err != nil {
			return fmt.Errorf("the URL of the database: %w", err)
		}
		c := newConfig.ConnConfig
		connConfig.Host, connConfig.Port, connConfig.Fallbacks = c.Host, c.Port, c.Fallbacks
		connConfig.Database, connConfig.User, connConfig.Password = c.Database, c.User, c.Password
		connConfig.TLSConfig, connConfig.SSLNegotiation, connConfig.SSLCertMode = c.TLSConfig, c.SSLNegotiation, c.SSLCertMode
		return nil
	}
	return config, nil
}

// parseDatabase returns the relay's configuration for a URL of an entry, or adds a problem and returns nil. Equal sources get the same
// pointer, so that their outboxes share connections.
func (l *Loader) parseDatabase(entry int, flag string, s Source) *pgxpool.Config {
	if l.pools[s] == nil {
		pool, err := s.PoolConfig()
		if err != nil {
			l.addEntryProblem(entry, flag, s.URL, err.Error())
			return nil
		}
		pool.ConnConfig.AfterConnect = nil // the relay prepares its sessions itself
		l.pools[s] = pool
	}
	return l.pools[s]
}

// urlSeparator matches the comma after a URL in a list.
var urlSeparator = regexp.MustCompile(`,\s*(?:[A-Za-z][A-Za-z0-9+.-]*://|$)`)

// splitURLs splits a list of URLs at the commas that are followed by a scheme such as amqp://, or by nothing. Other commas can be part of a
// password.
func splitURLs(text string) (urls []string) {
	start := 0
	for _, comma := range append(urlSeparator.FindAllStringIndex(text, -1), []int{len(text)}) {
		if url := strings.TrimSpace(text[start:comma[0]]); url != "" {
			urls = append(urls, url)
		}
		start = min(comma[0]+1, len(text))
	}
	return urls
}
