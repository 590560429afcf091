// Command producer saves an order with the given number, and its event, in one transaction.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/outbox"
)

func main() {
	ctx, order := context.Background(), os.Args[1]
	conn, err := pgx.Connect(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return placeOrder(ctx, tx, order) })
	if err != nil {
		log.Fatal(err)
	}
}

func placeOrder(ctx context.Context, tx pgx.Tx, order string) error {
	if _, err := tx.Exec(ctx, "insert into orders values ($1, 99)", order); err != nil {
		return err
	}
	return outbox.Enqueue(ctx, tx, outbox.Event{
		AggregateType: "order", AggregateID: order, EventType: "order.placed",
		Payload: fmt.Appendf(nil, `{"id": %q, "total": 99}`, order),
	})
}
