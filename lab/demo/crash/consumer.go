package crash

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/inbox"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// handle saves an effect for each message, and a second one only if the inbox does not contain the message. This shows the difference that an
// inbox makes.
func (s *experiment) handle(ctx context.Context, m *amqp.Delivery) error {
	s.mu.Lock()
	s.arrivals[m.CorrelationId] = append(s.arrivals[m.CorrelationId], time.Now())
	s.mu.Unlock()
	id, err := uuid.Parse(m.MessageId)
	if err != nil {
		return err
	}
	return pgx.BeginFunc(ctx, s.db, func(tx pgx.Tx) error {
		const effect = "insert into shop.effects (number, inbox) values ($1, $2)"
		if _, err := tx.Exec(ctx, effect, m.CorrelationId, false); err != nil {
			return err
		}
		first, err := inbox.FirstSeen(ctx, tx, "lab", id)
		if err != nil || !first {
			return err
		}
		_, err = tx.Exec(ctx, effect, m.CorrelationId, true)
		return err
	})
}

// arrivalsOf returns the times at which the messages of an order have arrived.
func (s *experiment) arrivalsOf(number string) []time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.arrivals[number]
}

// awaitDelivery waits until a message of each of the orders has arrived.
func (s *experiment) awaitDelivery(ctx context.Context, numbers []string) error {
	for _, number := range numbers {
		if !kit.WaitFor(ctx, stepTimeout, func() bool { return len(s.arrivalsOf(number)) > 0 }) {
			return fmt.Errorf("order %q was not delivered within %s", number, stepTimeout)
		}
	}
	return nil
}
