package outbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/outbox"
	outboxsql "github.com/outbox-relay/outbox-relay/sql"
)

// createShop creates a database with the outbox, the inbox, and the tables of a service. The caller calls drop at the end.
func createShop() (databaseURL string, drop func()) {
	databaseURL, drop = stacktest.ExampleDatabase()
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, databaseURL)
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = conn.Close(ctx) }()
	if err := outboxsql.Migrate(ctx, conn, "outbox", nil); err != nil { // as `outbox-relay migrate` does
		log.Panic(err)
	}
	if _, err := conn.Exec(ctx, "create table orders (id text, total integer); create table invoices (order_id text)"); err != nil {
		log.Panic(err)
	}
	return databaseURL, drop
}

// The way of an event from the service's transaction to its effect in another service. The example in package inbox also contains the relay
// and RabbitMQ.
func Example() {
	databaseURL, drop := createShop()
	defer drop()
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, databaseURL)
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = conn.Close(ctx) }()

	// The service saves the order and the event in one transaction.
	eventID := uuid.Must(uuid.NewV7()) // can be left out
	err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "insert into orders (id, total) values ('42', 99)"); err != nil {
			return err
		}
		return outbox.Enqueue(ctx, tx, outbox.Event{
			ID: eventID, AggregateType: "order", AggregateID: "42", EventType: "order.placed", Payload: []byte(`{"total": 99}`),
		})
	})
	if err != nil {
		log.Panic(err)
	}

	// The relay, `outbox-relay run`, publishes the event to RabbitMQ. A consumer receives a message whose message_id is the event's id, and
	// may receive it twice. It writes the invoice only the first time, and acknowledges the message after the commit.
	for range 2 {
		err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			first, err := inbox.FirstSeen(ctx, tx, "billing", eventID)
			if err != nil || !first {
				return err
			}
			_, err = tx.Exec(ctx, "insert into invoices (order_id) values ('42')")
			return err
		})
		if err != nil {
			log.Panic(err)
		}
	}

	var invoices int
	if err := conn.QueryRow(ctx, "select count(*) from invoices").Scan(&invoices); err != nil {
		log.Panic(err)
	}
	fmt.Println(invoices, "invoice")
	// Output: 1 invoice
}

// The transaction saves an order, and two events. The relay publishes the second event a day later.
func ExampleEnqueue() {
	databaseURL, drop := createShop()
	defer drop()
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, databaseURL)
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = conn.Close(ctx) }()

	err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "insert into orders (id, total) values ('42', 99)"); err != nil {
			return err
		}
		return outbox.Enqueue(ctx, tx,
			outbox.Event{
				AggregateType: "order", AggregateID: "42", EventType: "order.placed",
				Payload: []byte(`{"total": 99}`),
			},
			outbox.Event{
				AggregateType: "order", AggregateID: "42", EventType: "order.reminder",
				Payload: []byte(`{}`), Delay: 24 * time.Hour,
			})
	})
	if err != nil {
		log.Panic(err)
	}

	var events int
	if err := conn.QueryRow(ctx, "select count(*) from outbox.events").Scan(&events); err != nil {
		log.Panic(err)
	}
	fmt.Println(events, "events")
	// Output: 2 events
}

func ExampleEnqueueSQL() {
	databaseURL, drop := createShop()
	defer drop()
	ctx := context.Background()
	db, err := sql.Open("pgx", databaseURL)
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = db.Close() }()

	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = tx.Rollback() }() // does nothing after the commit
	if _, err := tx.ExecContext(ctx, "insert into orders (id, total) values ('42', 99)"); err != nil {
		log.Panic(err)
	}
	err = outbox.EnqueueSQL(ctx, tx, outbox.Event{
		AggregateType: "order", AggregateID: "42", EventType: "order.placed", Payload: []byte(`{"total": 99}`),
	})
	if err != nil {
		log.Panic(err)
	}
	if err := tx.Commit(); err != nil {
		log.Panic(err)
	}

	var eventType string
	if err := db.QueryRowContext(ctx, "select event_type from outbox.events").Scan(&eventType); err != nil {
		log.Panic(err)
	}
	fmt.Println(eventType)
	// Output: order.placed
}
