package crash

import (
	"context"
	"fmt"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// broker is a worker's connection to RabbitMQ that publishes to one exchange. Several goroutines may publish at the same time.
type broker struct {
	channel  *amqp.Channel
	exchange string
}

func dialBroker(url, exchange string) (*broker, error) {
	conn, err := amqp.Dial(url)
	if err != nil {
		return nil, fmt.Errorf("connecting to RabbitMQ: %w", err)
	}
	b := &broker{exchange: exchange}
	if b.channel, err = conn.Channel(); err == nil {
		err = b.channel.Confirm(false)
	}
	if err != nil {
		return nil, fmt.Errorf("opening a channel to RabbitMQ: %w", err)
	}
	return b, nil
}

// publish publishes a message, and waits for the confirm.
func (b *broker) publish(ctx context.Context, id, number string) error {
	confirm, err := b.send(ctx, id, number)
	if err != nil {
		return err
	}
	return kit.AwaitConfirms(ctx, confirm)
}

// send publishes a message without waiting for the confirm.
func (b *broker) send(ctx context.Context, id, number string) (*amqp.DeferredConfirmation, error) {
	confirm, err := b.channel.PublishWithDeferredConfirmWithContext(ctx, b.exchange, eventType, false, false, amqp.Publishing{
		MessageId: id, Type: eventType, CorrelationId: number, DeliveryMode: amqp.Persistent,
		ContentType: "application/json", Body: []byte(payload),
	})
	if err != nil {
		return nil, fmt.Errorf("publishing: %w", err)
	}
	return confirm, nil
}
