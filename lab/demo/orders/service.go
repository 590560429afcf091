package orders

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/sql"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// phase is a period with a certain rate of orders.
type phase struct {
	name, text string
	share      float64       // part of the demo's duration; the phase lost takes as long as it needs
	pause      time.Duration // average pause of a client between two orders
}

const (
	clients = 16
	// rolledBackOneIn means that one order in so many is rolled back after both inserts.
	rolledBackOneIn = 8
	// transactionTimeout is the timeout of an order's transaction. The end of the demo does not interrupt a transaction.
	transactionTimeout = time.Minute
	// cleanUpTimeout is the timeout for removing the schemas.
	cleanUpTimeout = time.Minute
)

const calm, lost, burst = "calm", "lost", "burst"

// phases are the periods of the demo. By default the first one ends just after a scan, so that the wait for the next scan can be seen.
var phases = []phase{
	{calm, "about 40 orders a second. The relay sleeps between them, and each COMMIT wakes it with a notification.", 0.55, 400 * time.Millisecond},
	{lost, "the demo disables the trigger, so notifications are lost. The scan, every 5 s, finds the events.", 0, 400 * time.Millisecond},
	{calm, "the trigger is enabled again.", 0.2, 400 * time.Millisecond},
	{burst, "as fast as PostgreSQL commits. One writer at a time notifies, so the others do not wait for it.", 0.25, 0},
}

// shop is the sample service. It only uses PostgreSQL, not RabbitMQ.
type shop struct {
	endpoints                endpoints
	pool                     *pgxpool.Pool
	ledger                   *ledger
	insertOrder, insertEvent string
	schemas                  []string // names of the schemas that were created
}

// openShop creates the schemas of the shop and the outbox with their tables.
func openShop(ctx context.Context, p endpoints, l *ledger) (_ *shop, err error) {
	config, err := pgxpool.ParseConfig(p.databaseURL)
	if err != nil {
		return nil, fmt.Errorf("reading DATABASE_URL: %w", err)
	}
	config.MaxConns = clients
	config.ConnConfig.RuntimeParams["application_name"] = "outbox-relay demo, shop"
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("preparing the connections to PostgreSQL: %w", err)
	}
	if err := pool.Ping(ctx); err != nil {
		pool.Close()
		return nil, fmt.Errorf("connecting to PostgreSQL (DATABASE_URL): %w", err)
	}
	orders, events := pgx.Identifier{p.shop, "orders"}.Sanitize(), pgx.Identifier{p.outbox, "events"}.Sanitize()
	s := &shop{
		endpoints: p, pool: pool, ledger: l,
		insertOrder: "insert into " + orders + " (customer, total) values ($1, $2) returning number",
		insertEvent: "insert into " + events + ` (id, aggregate_type, aggregate_id, event_type, payload)
			values ($1, 'order', $2, 'order.created', $3)`,
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.close())
		}
	}()
	for _, schema := range []string{p.outbox, p.shop} {
		if _, err := pool.Exec(ctx, "create schema "+pgx.Identifier{schema}.Sanitize()); err != nil {
			return nil, fmt.Errorf("creating schema %s: %w", schema, err)
		}
		s.schemas = append(s.schemas, schema)
	}
	_, err = pool.Exec(ctx, "create table "+orders+` (number bigint primary key generated always as identity,
		customer text not null, total numeric not null, created_at timestamptz not null default now())`)
	if err != nil {
		return nil, fmt.Errorf("creating the table of orders: %w", err)
	}
	err = pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		return sql.Migrate(ctx, conn.Conn(), p.outbox, nil)
	})
	if err != nil {
		return nil, fmt.Errorf("migrating: %w", err)
	}
	return s, nil
}

// close closes the connections. On a user's server it also removes the schemas.
func (s *shop) close() error {
	defer s.pool.Close()
	ctx, cancel := context.WithTimeout(context.Background(), cleanUpTimeout)
	defer cancel()
	if !s.endpoints.sharedDatabase {
		return nil
	}
	for _, schema := range s.schemas {
		if _, err := s.pool.Exec(ctx, "drop schema "+pgx.Identifier{schema}.Sanitize()+" cascade"); err != nil {
			return fmt.Errorf("removing schema %s: %w", schema, err)
		}
	}
	return nil
}

// alterTrigger switches the trigger that notifies the relay. action is "enable" or "disable".
func (s *shop) alterTrigger(ctx context.Context, action string) error {
	events := pgx.Identifier{s.endpoints.outbox, "events"}.Sanitize()
	if _, err := s.pool.Exec(ctx, "alter table "+events+" "+action+" trigger events_notify"); err != nil {
		return fmt.Errorf("trying to %s the trigger: %w", action, err)
	}
	return nil
}

// takeOrders runs clients that place orders for the given time, and waits until their last transactions have ended.
func (s *shop) takeOrders(ctx context.Context, p phase, length time.Duration) error {
	until := time.Now().Add(length)
	g, ctx := errgroup.WithContext(ctx)
	for range clients {
		g.Go(func() error {
			for ctx.Err() == nil && time.Now().Before(until) {
				if err := s.order(ctx, p.name); err != nil {
					return fmt.Errorf("the shop could not take an order: %w", err)
				}
				if p.pause > 0 {
					_ = kit.Sleep(ctx, min(rand.N(2*p.pause), time.Until(until)))
				}
			}
			return nil
		})
	}
	return g.Wait()
}

// order saves an order and its event in one transaction. This is the transactional outbox.
func (s *shop) order(ctx context.Context, phase string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), transactionTimeout)
	defer cancel()
	tx, err := s.pool.Begin(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback(ctx) }() // does nothing after a COMMIT

	customer, total := "customer "+strconv.Itoa(rand.IntN(1000)), 5+rand.IntN(500)
	var number int64
	if err := tx.QueryRow(ctx, s.insertOrder, customer, total).Scan(&number); err != nil {
		return err
	}
	id, err := uuid.NewV7()
	if err != nil {
		return err
	}
	payload := fmt.Sprintf(`{"number": %d, "customer": %q, "total": %d}`, number, customer, total)
	if _, err := tx.Exec(ctx, s.insertEvent, id, strconv.FormatInt(number, 10), payload); err != nil {
		return err
	}

	if rand.IntN(rolledBackOneIn) == 0 {
		s.ledger.rollingBack(id)
		return tx.Rollback(ctx)
	}
	s.ledger.committing(id, phase)
	if err := tx.Commit(ctx); err != nil {
		return err
	}
	s.ledger.committed(id)
	return nil
}
