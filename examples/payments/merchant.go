package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/failpoint"
)

// runMerchant credits the merchant for each captured payment.
func runMerchant(ctx context.Context, pool *pgxpool.Pool) error {
	o := inbox.DefaultOptions()
	o.Name = "merchant-ledger"
	o.AMQPURLs = []string{os.Getenv("AMQP_URL")}
	o.RoutingKeys = []string{"payment.captured"}
	o.Database = pool
	o.Handle = credit
	o.Observe = func(*inbox.Message, inbox.Outcome) { failpoint.Here("merchant: committed, not acknowledged") }
	consumer, err := inbox.New(o)
	if err != nil {
		return err
	}
	return consumer.Run(ctx)
}

// credit handles an event, in the transaction that also saves its inbox row. It does not call the bank, because a call can't be rolled
// back. Instead it saves a row, so that the booker calls the bank after the commit.
func credit(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
	var p payment
	if err := json.Unmarshal(m.Body, &p); err != nil {
		return fmt.Errorf("%w: %w", inbox.ErrPoison, err) // a retry would not help
	}
	failpoint.Here("merchant: inbox row, no ledger entry")
	// The inbox recognizes events by their ids. The ledger's primary key also protects against a second event for the same payment, with
	// another id.
	added, err := tx.Exec(ctx, "insert into merchant.ledger (payment, merchant, amount) values ($1, $2, $3) on conflict do nothing",
		p.Reference, p.Merchant, p.Amount)
	if err != nil || added.RowsAffected() == 0 {
		return err
	}
	_, err = tx.Exec(ctx, "insert into merchant.bookings (payment, amount) values ($1, $2)", p.Reference, p.Amount)
	failpoint.Here("merchant: not committed")
	return err
}
