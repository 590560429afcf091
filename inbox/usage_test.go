package inbox_test

import (
	"context"
	"log"
	"os"
	"os/signal"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/inbox"
)

// A consumer as a program, which writes an invoice for each order until Ctrl-C. It declares the queues billing and billing.dead.
func ExampleConsumer() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Panic(err)
	}
	defer pool.Close()

	o := inbox.DefaultOptions()
	o.Name = "billing"
	o.AMQPURLs = []string{os.Getenv("AMQP_URL")}
	o.RoutingKeys = []string{"order.placed"}
	o.Database = pool
	o.Handle = func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		_, err := tx.Exec(ctx, "insert into invoices (order_id) values ($1)", m.AggregateID)
		return err
	}
	consumer, err := inbox.New(o)
	if err != nil {
		log.Panic(err)
	}
	if err := consumer.Run(ctx); err != nil {
		log.Panic(err)
	}
}
