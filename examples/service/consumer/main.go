// Command consumer writes one invoice for each order.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/inbox"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	o := inbox.DefaultOptions()
	o.Name = "billing"
	o.RoutingKeys = []string{"order.placed"}
	o.AMQPURLs = []string{os.Getenv("AMQP_URL")}
	o.Database = pool
	o.Handle = writeInvoice
	consumer, err := inbox.New(o)
	if err != nil {
		log.Fatal(err)
	}
	if err := consumer.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

func writeInvoice(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
	var order struct {
		ID    string `json:"id"`
		Total int    `json:"total"`
	}
	if err := json.Unmarshal(m.Body, &order); err != nil {
		return fmt.Errorf("%w: %w", inbox.ErrPoison, err) // a retry can't help
	}
	_, err := tx.Exec(ctx, "insert into invoices (order_id, total) values ($1, $2)", order.ID, order.Total)
	return err
}
