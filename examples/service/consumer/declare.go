package main

import amqp "github.com/rabbitmq/amqp091-go"

// declare declares the queue and binds it to the relay's exchange, and does the same for dead letters. Both are quorum queues, because classic
// ones can lose confirmed messages. The argument x-dead-letter-exchange is for messages that RabbitMQ itself gives up, because it has
// delivered them x-delivery-limit times. With x-single-active-consumer only one process gets messages, which keeps the order of a key.
func declare(ch *amqp.Channel) error {
	for _, q := range []struct {
		exchange, kind, queue, key string
		arguments                  amqp.Table
	}{
		{"outbox", amqp.ExchangeTopic, "billing", "order.placed", amqp.Table{
			"x-queue-type": "quorum", "x-single-active-consumer": true, "x-delivery-limit": 1000, "x-dead-letter-exchange": "billing.dead",
			"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish", // so that RabbitMQ can't lose its dead letters
		}},
		{"billing.dead", amqp.ExchangeFanout, "billing.dead", "", amqp.Table{"x-queue-type": "quorum"}},
	} {
		if err := ch.ExchangeDeclare(q.exchange, q.kind, true, false, false, false, nil); err != nil {
			return err
		}
		if _, err := ch.QueueDeclare(q.queue, true, false, false, false, q.arguments); err != nil {
			return err
		}
		if err := ch.QueueBind(q.queue, q.key, q.exchange, false, nil); err != nil {
			return err
		}
	}
	return nil
}
