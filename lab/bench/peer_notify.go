package main

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// notifyLoop is a simple outbox, as many tutorials describe it: a trigger notifies for each insert, and a loop selects a hundred rows,
// publishes them one by one, waits for each confirm, and marks the rows in the same transaction.
type notifyLoop struct{}

func (notifyLoop) name() string { return "NOTIFY loop, one by one" }

func (notifyLoop) prepare(ctx context.Context, sb *sandbox) error {
	_, err := sb.db.Exec(ctx, `create table events (
			id bigint generated always as identity primary key, event_type text not null, payload json not null,
			created_at timestamptz not null default now(), published_at timestamptz);
		create index on events (id) where published_at is null;
		create function notify() returns trigger language plpgsql as $$ begin perform pg_notify('events', ''); return null; end $$;
		create trigger notify after insert on events for each statement execute function notify()`)
	return err
}

func (notifyLoop) insert(ctx context.Context, tx pgx.Tx, payload []byte) error {
	_, err := tx.Exec(ctx, "insert into events (event_type, payload) values ('order.created', $1)", payload)
	return err
}

func (notifyLoop) fill(ctx context.Context, sb *sandbox, from, n int) error {
	return insertInChunks(from, n, func(from, to int) error {
		_, err := sb.db.Exec(ctx, "insert into events (event_type, payload) select 'order.created', "+payloadSQL+`::json
			from generate_series($1::int, $2::int) i`, from, to, payloadSize)
		return err
	})
}

func (notifyLoop) start(ctx context.Context, sb *sandbox) (running, error) {
	ch, err := sb.confirmChannel()
	if err != nil {
		return nil, err
	}
	return startBackground(ctx, func(ctx context.Context) error {
		return kit.WithConn(ctx, sb.databaseURL, func(listener *pgx.Conn) error {
			return kit.WithConn(ctx, sb.databaseURL, func(conn *pgx.Conn) error {
				_, err := listener.Exec(ctx, "listen events")
				for err == nil && ctx.Err() == nil {
					var n int
					if n, err = publishBatch(ctx, conn, ch, sb.name); n == 0 {
						waiting, cancel := context.WithTimeout(ctx, time.Second)
						_, _ = listener.WaitForNotification(waiting) // after an error or a timeout select again, too
						cancel()
					}
				}
				return err
			})
		})
	}), nil
}

// publishBatch publishes up to a hundred events, and returns their number.
func publishBatch(ctx context.Context, conn *pgx.Conn, ch *amqp.Channel, exchange string) (int, error) {
	tx, err := conn.Begin(ctx)
	if err != nil {
		return 0, err
	}
	defer func() { _ = tx.Rollback(context.WithoutCancel(ctx)) }()
	rows, err := tx.Query(ctx, `select id, event_type, payload::text from events where published_at is null
		order by id limit 100 for update skip locked`)
	if err != nil {
		return 0, err
	}
	type event struct {
		ID            int64
		Type, Payload string
	}
	events, err := pgx.CollectRows(rows, pgx.RowToStructByPos[event])
	if err != nil || len(events) == 0 {
		return 0, err
	}
	ids := make([]int64, len(events))
	for i, e := range events {
		ids[i] = e.ID
		confirm, err := ch.PublishWithDeferredConfirm(exchange, e.Type, true, false, message(int(e.ID), []byte(e.Payload)))
		if err != nil {
			return 0, err
		}
		if err := kit.AwaitConfirms(ctx, confirm); err != nil {
			return 0, err
		}
	}
	if _, err := tx.Exec(ctx, "update events set published_at = now() where id = any($1)", ids); err != nil {
		return 0, err
	}
	return len(events), tx.Commit(ctx)
}
