package crash

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// runPoller is a simple relay as in many tutorials. At a fixed interval it selects events in a transaction, publishes them, and then marks
// them as PUBLISHED in the same transaction.
func runPoller(ctx context.Context, conn *pgx.Conn, b *broker, interval time.Duration) error {
	for ; ; time.Sleep(interval) {
		if err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return publishPending(ctx, tx, b) }); err != nil {
			return fmt.Errorf("polling: %w", err)
		}
	}
}

func publishPending(ctx context.Context, tx pgx.Tx, b *broker) error {
	rows, err := tx.Query(ctx, `select id::text, aggregate_id from outbox.events where status = 'PENDING'
		order by sequence limit 100 for update skip locked`)
	if err != nil {
		return err
	}
	type event struct{ ID, Number string }
	events, err := pgx.CollectRows(rows, pgx.RowToStructByPos[event])
	if err != nil || len(events) == 0 {
		return err
	}
	var ids []string
	var confirms []*amqp.DeferredConfirmation
	for _, e := range events {
		confirm, err := b.send(ctx, e.ID, e.Number)
		if err != nil {
			return err
		}
		ids, confirms = append(ids, e.ID), append(confirms, confirm)
	}
	if err := kit.AwaitConfirms(ctx, confirms...); err != nil {
		return err
	}
	_, err = tx.Exec(ctx, `update outbox.events set status = 'PUBLISHED', published_at = now()
		where id = any ($1::uuid[])`, ids)
	return err
}
