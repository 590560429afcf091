package relay_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/relay"
)

// statementLog contains the statements that a relay sends to PostgreSQL, except the listener's pings.
type statementLog struct {
	mu    sync.Mutex
	texts []string
}

// observe makes the connections of config add their statements to the log.
func (l *statementLog) observe(config *pgx.ConnConfig) {
	dial := config.DialFunc
	config.TLSConfig, config.Fallbacks = nil, nil
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		socket, err := dial(ctx, network, address)
		return &loggedConn{socket, l, map[string]string{}}, err
	}
}

func (l *statementLog) add(text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.texts = append(l.texts, text)
}

// take empties the log, and returns its statements.
func (l *statementLog) take() (texts []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	texts, l.texts = l.texts, nil
	return texts
}

// loggedConn is a connection to PostgreSQL that logs statements. It relies on pgx writing whole messages.
type loggedConn struct {
	net.Conn
	log      *statementLog
	prepared map[string]string // texts by name
}

func (c *loggedConn) Write(data []byte) (int, error) {
	for rest := data; len(rest) > 0 && rest[0] != 0; { // the first message of a connection has no type
		end := 1 + binary.BigEndian.Uint32(rest[1:])
		fields := strings.SplitN(string(rest[5:end]), "\x00", 3)
		switch rest[0] {
		case 'Q': // Query
			c.log.add(fields[0])
		case 'P': // Parse
			c.prepared[fields[0]] = fields[1]
		case 'B': // Bind
			if text := c.prepared[fields[1]]; !strings.Contains(text, "pg_notify") || !bytes.Contains(rest[:end], []byte("\nrelay ")) {
				c.log.add(text)
			}
		}
		rest = rest[end:]
	}
	return c.Conn.Write(data)
}

// Beside its scans and a heartbeat for each, an idle relay only reads the version of the schema, every ten seconds.
//
//test:slow waits for many scans
func TestIdleRelayRunsTwoStatementsAScanAndSavesNoReport(t *testing.T) {
	t.Parallel()
	for _, wake := range []string{"notify", "none"} {
		t.Run("wake="+wake, func(t *testing.T) {
			t.Parallel()
			var log statementLog
			c := connectShop(stacktest.StartServers(t, stack.Options{NoRabbitMQ: true}).DatabaseURL, stacktest.SharedAMQP(t))
			t.Cleanup(c.close) // the server is its own, because open transactions of other tests would keep the relay awake
			config := c.config()
			config.Wake, config.ScanInterval = wake, time.Second
			log.observe(config.Database.ConnConfig)
			start(t, newRelay(t, relay.Options{}, config))
			c.enqueue("outbox")
			stacktest.Await(t, c.messages, "the event")
			const lastReport = "select coalesce(max(reported_at)::text, '') from outbox.relays where report->>'events' = '1'"
			stacktest.Eventually(t, "the event is in the relay's report", func() bool { return c.text(lastReport) != "" })
			reportedAt := c.text(lastReport)

			// How soon the relay is idle depends on the machine. One that never is fails the test by its timeout.
			stacktest.Eventually(t, "six scans in a row without other work", func() bool {
				began := time.Now()
				log.take()
				var statements []string
				stacktest.Eventually(t, "twelve statements", func() bool {
					statements = append(statements, log.take()...)
					statements = slices.DeleteFunc(statements, func(text string) bool { return strings.Contains(text, "schema_version") })
					return len(statements) >= 12
				})
				scans := int(time.Since(began)/config.ScanInterval) + 1
				t.Logf("at most %d scans, statements: %.70q", scans, statements)
				return len(statements) <= 2*scans
			})
			if c.text(lastReport) != reportedAt {
				t.Error("the relay has saved its report again")
			}
		})
	}
}

// text returns the only value of a query.
func (s *shop) text(query string) (value string) {
	check(s.pool.QueryRow(context.Background(), query).Scan(&value))
	return value
}
