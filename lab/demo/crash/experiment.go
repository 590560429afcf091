package crash

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/lab/child"
	"github.com/outbox-relay/outbox-relay/sql"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// experiment runs one scheme, with its own database, exchange and processes.
type experiment struct {
	*lab
	scheme   scheme
	interval time.Duration // polling interval of the poller, or scan interval of the relay

	name        string // name of the database and the exchange
	databaseURL string
	db          *pgxpool.Pool
	consumer    *kit.Consumer
	service     *workerProcess
	relay       *child.Process // `outbox-relay run`, a poller or a tailer; nil if the scheme has none
	markProxy   *stack.Proxy   // between the relay process and the server on which its marks depend

	mu       sync.Mutex
	arrivals map[string][]time.Time // of messages, by order number
}

// confirmTimeout is the relay's --confirm-timeout. It must be longer than the time from the delivery of a message until the relay is killed.
const confirmTimeout = 11 * time.Second

// open creates the database with its tables, and starts the consumer and the service.
func (s *experiment) open(ctx context.Context) (err error) {
	if err := kit.Exec(ctx, s.servers.DatabaseURL, "create database "+s.name); err != nil {
		return fmt.Errorf("creating database %s: %w", s.name, err)
	}
	s.databaseURL = strings.Replace(s.servers.DatabaseURL, "/postgres?", "/"+s.name+"?", 1)
	if s.db, err = pgxpool.New(ctx, s.databaseURL); err != nil {
		return err
	}
	s.Defer(func() error { s.db.Close(); return nil })
	if err := kit.WithConn(ctx, s.databaseURL, func(conn *pgx.Conn) error { return sql.Migrate(ctx, conn, "outbox", nil) }); err != nil {
		return err
	}
	statements := []string{`create schema shop
		create table orders (number text primary key)
		create table effects (number text not null, inbox boolean not null)`}
	if s.scheme == tailed { // so that a tailer can read the write-ahead log from here on
		statements = append(statements, "create publication "+slotName+" for table outbox.events with (publish = 'insert')",
			"select pg_create_logical_replication_slot('"+slotName+"', 'pgoutput')")
	}
	if err := kit.Exec(ctx, s.databaseURL, statements...); err != nil {
		return fmt.Errorf("creating the shop's tables: %w", err)
	}
	s.arrivals = map[string][]time.Time{}
	handling := context.WithoutCancel(ctx) // because ctx ends when all experiments are open
	s.consumer, err = s.Consume(s.servers.AMQPURL, s.name, s.name, func(m *amqp.Delivery) error { return s.handle(handling, m) })
	if err != nil {
		return err
	}
	return s.startService(ctx)
}

func (s *experiment) startService(ctx context.Context) (err error) {
	s.service, err = s.startWorker(ctx, false, s.databaseURL, s.servers.AMQPURL)
	return err
}

// startRelay starts the relay process of the scheme, if it has one, with the given URLs, and waits until it is ready.
func (s *experiment) startRelay(ctx context.Context, databaseURL, amqpURL string) error {
	switch s.scheme {
	case polled, tailed:
		w, err := s.startWorker(ctx, true, databaseURL, amqpURL)
		if err != nil {
			return err
		}
		s.relay = w.Process
	case notified:
		r, err := child.StartRelay(s.Relay, s.servers.Dir, "relay", s.Fail, "DATABASE_URL="+databaseURL, "AMQP_URL="+amqpURL,
			"OUTBOX_EXCHANGE="+s.name, "OUTBOX_SCAN_INTERVAL="+s.interval.String(),
			"OUTBOX_CONFIRM_TIMEOUT="+confirmTimeout.String(), "OUTBOX_BACKOFF_BASE=50ms")
		if err != nil {
			return err
		}
		s.relay = r.Process
		s.Defer(func() error { r.Kill(); return nil })
		return r.WaitUntilReady(ctx, 1)
	}
	return nil
}
