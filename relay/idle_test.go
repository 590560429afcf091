package relay_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/internal/stats"
	"github.com/outbox-relay/outbox-relay/relay"
)

// statementLog contains the statements that a relay sends to PostgreSQL, except the listener's heartbeat.
type statementLog struct {
	mu    sync.Mutex
	scans [][]string // each poll and the statements after it
}

func (l *statementLog) add(text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.scans) == 0 || strings.Contains(text, "as above_xmax") {
		l.scans = append(l.scans, nil)
	}
	l.scans[len(l.scans)-1] = append(l.scans[len(l.scans)-1], text)
}

// complete returns the scans after which another one has begun.
func (l *statementLog) complete() [][]string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.scans[:max(len(l.scans)-1, 0)])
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

// Every ten seconds three checks are due together, so they have to take turns.
//
//test:slow waits for twenty scans
func TestIdleRelayRunsThreeStatementsAScan(t *testing.T) {
	t.Parallel()
	for _, pollOnly := range []bool{false, true} {
		t.Run(fmt.Sprint("PollOnly=", pollOnly), func(t *testing.T) {
			t.Parallel()
			var log statementLog
			c := connectShop(stacktest.StartServers(t, stack.Options{NoRabbitMQ: true}).DatabaseURL, stacktest.SharedAMQP(t))
			t.Cleanup(c.close) // the server is its own, because open transactions of other tests would keep the relay awake
			config := c.config(t)
			config.PollOnly, config.ScanInterval = pollOnly, time.Second
			conn := config.Database.ConnConfig
			dial := conn.DialFunc
			conn.TLSConfig, conn.Fallbacks = nil, nil
			conn.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
				socket, err := dial(ctx, network, address)
				return &loggedConn{socket, &log, map[string]string{}}, err
			}
			start(t, must(relay.New(config)))
			c.enqueue("outbox")
			stacktest.Await(t, c.messages, "the event")

			// How soon the relay is idle depends on the machine. One that never is exceeds the limit with each check of the set-up.
			const quietScans = 12
			var scans [][]string
			defer func() {
				if t.Failed() {
					t.Logf("the last scans: %.70q", scans)
				}
			}()
			first := len(log.complete()) + 10 // the back-off after an event has up to ten polls
			stacktest.Eventually(t, "enough scans", func() bool { return len(log.complete()) >= first+quietScans })
			stacktest.Eventually(t, "twelve scans in a row within the limit, with a sweep and a check of the set-up", func() bool {
				scans = log.complete()
				scans = scans[len(scans)-quietScans:]
				text := fmt.Sprint(scans)
				return strings.Contains(text, "next_waits_for") && strings.Contains(text, "pg_notification_queue_usage") &&
					!slices.ContainsFunc(scans, func(statements []string) bool { return len(statements) > stats.StatementsPerScan })
			})
		})
	}
}
