package inbox_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/outbox"
	"github.com/outbox-relay/outbox-relay/relay"
	"github.com/outbox-relay/outbox-relay/sql"
)

// openShop creates a database with the outbox, the inbox, and the tables of a shop. The caller calls drop at the end.
func openShop() (db *pgxpool.Pool, drop func()) {
	databaseURL, dropDatabase := stacktest.ExampleDatabase()
	ctx := context.Background()
	db, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		log.Panic(err)
	}
	conn, err := db.Acquire(ctx)
	if err != nil {
		log.Panic(err)
	}
	defer conn.Release()
	if err := sql.Migrate(ctx, conn.Conn(), "outbox", nil); err != nil { // as `outbox-relay migrate` does
		log.Panic(err)
	}
	if _, err := conn.Exec(ctx, "create table orders (id text, total integer); create table invoices (order_id text, total integer)"); err != nil {
		log.Panic(err)
	}
	return db, func() {
		db.Close()
		dropDatabase()
	}
}

// startRelay runs a relay in this process, until stop is called. stop also deletes the exchange.
func startRelay(databaseURL, exchange string) (stop func()) {
	database, err := pgxpool.ParseConfig(databaseURL)
	if err != nil {
		log.Panic(err)
	}
	config := relay.NewConfig(database, os.Getenv("AMQP_URL"))
	config.Exchange, config.BackoffBase = exchange, 100*time.Millisecond
	r, err := relay.New(relay.Options{Logger: slog.New(slog.DiscardHandler)}, config)
	if err != nil {
		log.Panic(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := r.Run(ctx); err != nil {
			log.Panic(err)
		}
	})
	return func() {
		cancel()
		running.Wait()
		conn, err := amqp.Dial(os.Getenv("AMQP_URL"))
		if err != nil {
			log.Panic(err)
		}
		defer func() { _ = conn.Close() }()
		channel, err := conn.Channel()
		if err == nil {
			err = channel.ExchangeDelete(exchange, false, false)
		}
		if err != nil {
			log.Panic(err)
		}
	}
}

// The way of an event from the transaction of one service, through the relay and RabbitMQ, to its effect in another service.
func Example() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	db, drop := openShop()
	defer drop()

	// The shop saves the order and the event in one transaction.
	err := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "insert into orders (id, total) values ('42', 99)"); err != nil {
			return err
		}
		return outbox.Enqueue(ctx, tx, outbox.Event{
			AggregateType: "order", AggregateID: "42", EventType: "order.placed", Payload: []byte(`{"total": 99}`),
		})
	})
	if err != nil {
		log.Panic(err)
	}

	// The relay publishes the event to an exchange. It is a process of its own: outbox-relay run --exchange shop-example
	stopRelay := startRelay(db.Config().ConnString(), "shop-example")
	defer stopRelay()

	// The billing service consumes events from its queue, and writes an invoice for each order.
	o := inbox.DefaultOptions()
	o.Name = "billing"
	o.AMQPURLs = []string{os.Getenv("AMQP_URL")}
	o.Queue = "shop-example-billing"
	o.DeadLetterExchange = "shop-example-dead"
	o.Database = db
	o.Declare = func(channel *amqp.Channel) error {
		if err := channel.ExchangeDeclare("shop-example", "topic", true, false, false, false, nil); err != nil {
			return err
		}
		if _, err := channel.QueueDeclare(o.Queue, true, true, false, false, nil); err != nil {
			return err
		}
		return channel.QueueBind(o.Queue, "order.*", "shop-example", false, nil)
	}
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		var order struct{ Total int }
		if err := json.Unmarshal(m.Body, &order); err != nil {
			return fmt.Errorf("%w: %w", inbox.ErrPoison, err) // a retry would not help
		}
		_, err := tx.Exec(ctx, "insert into invoices (order_id, total) values ($1, $2)", m.AggregateID, order.Total)
		return err
	}
	o.Observe = func(_ *inbox.Message, outcome inbox.Outcome) {
		if outcome == inbox.Handled {
			cancel() // end this example after the first event
		}
	}
	o.Logger = slog.New(slog.DiscardHandler)
	consumer, err := inbox.New(o)
	if err != nil {
		log.Panic(err)
	}
	if err := consumer.Run(ctx); err != nil {
		log.Panic(err)
	}

	var id string
	var total int
	if err := db.QueryRow(context.Background(), "select order_id, total from invoices").Scan(&id, &total); err != nil {
		log.Panic(err)
	}
	fmt.Printf("invoice for order %s: %d\n", id, total)
	// Output: invoice for order 42: 99
}

// A consumer that receives an event twice writes only one invoice.
func ExampleFirstSeen() {
	ctx := context.Background()
	db, drop := openShop()
	defer drop()

	handle := func(messageID string) error {
		eventID, err := uuid.Parse(messageID)
		if err != nil {
			return err
		}
		return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
			first, err := inbox.FirstSeen(ctx, tx, "billing", eventID)
			if err != nil || !first {
				return err
			}
			_, err = tx.Exec(ctx, "insert into invoices (order_id, total) values ('42', 99)")
			return err
		})
	}
	for range 2 {
		if err := handle("01981f3e-0000-7000-8000-000000000042"); err != nil {
			log.Panic(err)
		}
	}

	var invoices int
	if err := db.QueryRow(ctx, "select count(*) from invoices").Scan(&invoices); err != nil {
		log.Panic(err)
	}
	fmt.Println(invoices, "invoice")
	// Output: 1 invoice
}
