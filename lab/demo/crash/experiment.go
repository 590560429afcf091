package crash

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox-relay/outbox-relay/lab/child"
	"github.com/outbox-relay/outbox-relay/sql"
)

// experiment runs one scheme, with its own database, exchange and processes.
type experiment struct {
	*lab
	scheme   scheme
	interval time.Duration // polling interval of the poller, or scan interval of the relay

	name        string // name of the database and the exchange
	databaseURL string
	db          *pgx.Conn
	consumer    *consumer
	service     *workerProcess
	relay       relayProcess // nil if the scheme has none
	markProxy   *proxy       // nil if the scheme has no relay process
	cleanups    []func() error
}

// relayProcess is the process that publishes the events of the outbox: `outbox-relay run`, a poller or a tailer.
type relayProcess interface {
	PID() int
	WaitUntilReady(ctx context.Context) error
	Freeze() error
	Thaw() error
	Kill()
	Stop() error
}

const (
	// confirmTimeout is the relay's --confirm-timeout. It must be longer than the time from the delivery of a message until the relay is killed.
	confirmTimeout = 11 * time.Second
	cleanUpTimeout = 5 * time.Minute
)

// open creates the database with its tables, and starts the consumer and the service.
func (s *experiment) open(ctx context.Context, admin string) (err error) {
	if err := s.createDatabase(ctx, admin); err != nil {
		return err
	}
	s.db, err = pgx.Connect(ctx, s.databaseURL)
	if err != nil {
		return fmt.Errorf("connecting to PostgreSQL: %w", err)
	}
	s.cleanups = append(s.cleanups, func() error { return s.db.Close(context.Background()) })
	if err := sql.Migrate(ctx, s.db, "outbox", nil); err != nil {
		return err
	}
	_, err = s.db.Exec(ctx, `create schema shop
		create table orders (number text primary key)
		create table effects (number text not null, inbox boolean not null)`)
	if err != nil {
		return fmt.Errorf("creating the shop's tables: %w", err)
	}
	if s.scheme == tailed {
		if err := s.createSlot(ctx); err != nil {
			return err
		}
	}
	s.consumer, err = startConsumer(ctx, s.databaseURL, s.amqpURL, s.name, s.fail)
	if err != nil {
		return err
	}
	s.cleanups = append(s.cleanups, func() error {
		defer s.consumer.close()
		if s.sharedBroker {
			return s.consumer.channel.ExchangeDelete(s.name, false, false)
		}
		return nil
	})
	s.cleanups = append(s.cleanups, s.killProcesses)
	return s.startService(ctx)
}

func (s *experiment) createDatabase(ctx context.Context, admin string) error {
	name := pgx.Identifier{s.name}.Sanitize()
	execute := func(ctx context.Context, statement string) error {
		conn, err := pgx.Connect(ctx, admin)
		if err != nil {
			return fmt.Errorf("connecting to PostgreSQL (DATABASE_URL): %w", err)
		}
		_, err = conn.Exec(ctx, statement)
		return errors.Join(err, conn.Close(ctx))
	}
	err := execute(ctx, "create database "+name+" template template0")
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == "42501" { // insufficient_privilege
		return fmt.Errorf("%w: it makes databases of its own, and the role of DATABASE_URL lacks CREATEDB", ErrNotHere)
	} else if err != nil {
		return fmt.Errorf("creating database %s: %w", s.name, err)
	}
	if s.sharedDatabase {
		s.cleanups = append(s.cleanups, func() error {
			ctx, cancel := context.WithTimeout(context.Background(), cleanUpTimeout)
			defer cancel()
			for {
				err := execute(ctx, "drop database "+name+" with (force)")
				// PostgreSQL waits only five seconds for sessions to end, which is too short on a busy machine.
				if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != "55006" || ctx.Err() != nil { // object_in_use
					return err
				}
			}
		})
	}
	s.databaseURL = withDatabase(admin, s.name)
	return nil
}

// withDatabase returns the URL or keyword=value pairs for another database on the same server.
func withDatabase(server, name string) string {
	u, err := url.Parse(server)
	if err != nil || u.Scheme == "" {
		return server + " dbname=" + name // the last dbname counts
	}
	u.Path = "/" + name
	return u.String()
}

// createSlot creates a publication and a replication slot, so that a tailer can read the write-ahead log from here on. It is only used on
// the laboratory's own server, because a slot that remains after a crash would make the server keep its log for ever.
func (s *experiment) createSlot(ctx context.Context) error {
	_, err := s.db.Exec(ctx, "create publication "+slotName+" for table outbox.events with (publish = 'insert')")
	if err != nil {
		return fmt.Errorf("publishing the outbox in the log: %w", err)
	}
	if _, err := s.db.Exec(ctx, "select pg_create_logical_replication_slot($1, 'pgoutput')", slotName); err != nil {
		return fmt.Errorf("creating a replication slot: %w", err)
	}
	return nil
}

func (s *experiment) startService(ctx context.Context) (err error) {
	s.service, err = startWorker(ctx, s.Worker, s.dir, workerConfig{
		Role: service, Scheme: s.scheme, DatabaseURL: s.databaseURL, AMQPURL: s.amqpURL, Exchange: s.name,
	}, s.fail)
	return err
}

// startRelay starts the relay process of the scheme, if it has one, with the given URLs.
func (s *experiment) startRelay(ctx context.Context, databaseURL, amqpURL string) (err error) {
	switch s.scheme {
	case polled, tailed:
		var a *workerProcess // do not assign a nil pointer to s.relay, because the interface would not be nil
		a, err = startWorker(ctx, s.Worker, s.dir, workerConfig{
			Role: map[scheme]role{polled: poller, tailed: tailer}[s.scheme], Scheme: s.scheme,
			DatabaseURL: databaseURL, AMQPURL: amqpURL, Exchange: s.name, Interval: s.interval,
		}, s.fail)
		if err != nil {
			return err
		}
		s.relay = a
	case notified:
		r, err := child.StartRelay(s.Relay, s.dir, s.fail, "DATABASE_URL="+databaseURL, "AMQP_URL="+amqpURL,
			"OUTBOX_EXCHANGE="+s.name, "OUTBOX_SCAN_INTERVAL="+s.interval.String(),
			"OUTBOX_CONFIRM_TIMEOUT="+confirmTimeout.String(), "OUTBOX_BACKOFF_BASE=50ms")
		if err != nil {
			return err
		}
		s.relay = r
	default:
		return nil
	}
	return s.relay.WaitUntilReady(ctx)
}

// stopRelay stops the relay process, if there is one.
func (s *experiment) stopRelay() error {
	if s.relay == nil {
		return nil
	}
	err := s.relay.Stop()
	s.relay = nil
	return err
}

func (s *experiment) killProcesses() error {
	if s.relay != nil {
		s.relay.Kill()
	}
	if s.service != nil {
		s.service.Kill()
	}
	if s.markProxy != nil {
		s.markProxy.close()
	}
	return nil
}

// close ends all processes, and removes everything that the experiment has created.
func (s *experiment) close() error {
	var failed []error
	for i := len(s.cleanups) - 1; i >= 0; i-- {
		failed = append(failed, s.cleanups[i]())
	}
	return errors.Join(failed...)
}
