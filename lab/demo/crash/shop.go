package crash

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/outbox"
)

// All events have the same type and payload.
const (
	eventType = "order.created"
	payload   = `{"total": 99}`
)

// shop saves orders in the way of its scheme. It runs in a worker process.
type shop struct {
	scheme scheme
	pool   *pgxpool.Pool
	broker *broker
}

// take saves an order and its message. After each step it calls at with the crash points that this step stands for. sent is the time of the
// COMMIT.
func (s *shop) take(ctx context.Context, number string, at func(...point)) (sent time.Time, err error) {
	switch s.scheme {
	case databaseFirst:
		return s.databaseFirst(ctx, number, at)
	case messageFirst:
		return s.messageFirst(ctx, number, at)
	}
	return s.outbox(ctx, number, at)
}

// databaseFirst saves the order, and then publishes the message. If the order already exists, it publishes the message again, because it
// can't know whether the first message was sent.
func (s *shop) databaseFirst(ctx context.Context, number string, at func(...point)) (sent time.Time, err error) {
	sent = time.Now()
	if err := s.save(ctx, number); err != nil {
		return sent, err
	}
	at(betweenWrites, afterCommit)
	if err := s.broker.publish(ctx, uuid.NewString(), number); err != nil {
		return sent, err
	}
	at(beforeMark)
	return sent, nil
}

// messageFirst publishes the message, and then saves the order.
func (s *shop) messageFirst(ctx context.Context, number string, at func(...point)) (sent time.Time, err error) {
	if err := s.broker.publish(ctx, uuid.NewString(), number); err != nil {
		return sent, err
	}
	at(betweenWrites, beforeMark)
	sent = time.Now()
	if err := s.save(ctx, number); err != nil {
		return sent, err
	}
	at(afterCommit)
	return sent, nil
}

func (s *shop) save(ctx context.Context, number string) error {
	_, err := s.pool.Exec(ctx, insertOrder, number)
	return err
}

// outbox saves the order and the event in one transaction. If the order already exists, so does its event, and there is nothing to do.
func (s *shop) outbox(ctx context.Context, number string, at func(...point)) (sent time.Time, err error) {
	err = pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
		inserted, err := tx.Exec(ctx, insertOrder, number)
		if err != nil || inserted.RowsAffected() == 0 {
			return err
		}
		at(betweenWrites)
		err = outbox.Enqueue(ctx, tx, outbox.Event{
			AggregateType: "order", AggregateID: number, EventType: eventType, Payload: []byte(payload),
		})
		sent = time.Now()
		return err
	})
	if err == nil {
		at(afterCommit)
	}
	return sent, err
}

const insertOrder = "insert into shop.orders (number) values ($1) on conflict do nothing"
