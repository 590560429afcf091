package outbox_test

import (
	"context"
	"log"
	"os"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/outbox"
)

// A service saves an order and its event in one transaction.
func Example() {
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = conn.Close(ctx) }()

	err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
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
}
