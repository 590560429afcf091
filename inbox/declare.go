package inbox

import (
	"fmt"

	amqp "github.com/rabbitmq/amqp091-go"
)

// deliveryLimit returns the queue's delivery limit. If the consumer does not declare the queue, it assumes the default
// of RabbitMQ 4.
func (o *Options) deliveryLimit() int64 {
	if len(o.RoutingKeys) == 0 {
		return 20
	}
	return 1000
}

// declareQueues declares the queue and the dead-letter queue, and binds them. The consumers in TypeScript and Python use
// the same arguments. Do not change them, because RabbitMQ refuses to declare an existing queue with other ones.
func (o *Options) declareQueues(channel *amqp.Channel) error {
	dead := o.DeadLetterExchange
	const durable = true
	if err := channel.ExchangeDeclare(dead, amqp.ExchangeFanout, durable, false, false, false, nil); err != nil {
		return fmt.Errorf("declaring exchange %q: %w", dead, err)
	}
	err := declareQueue(channel, dead, dead, []string{""}, amqp.Table{
		"x-queue-type": "quorum",
		// Without this limit, RabbitMQ 4 deletes a dead letter that was looked at 20 times. Version 3 takes -1 for 0.
		"x-delivery-limit": 2_000_000_000,
	})
	if err != nil {
		return err
	}
	return declareQueue(channel, o.Queue, o.Exchange, o.RoutingKeys, amqp.Table{
		"x-queue-type":             "quorum",          // a classic queue can lose confirmed messages
		"x-single-active-consumer": true,              // further processes stand by, so that the order holds
		"x-delivery-limit":         o.deliveryLimit(), // each restart counts for all prefetched messages, also for good ones
		"x-dead-letter-exchange":   dead,
		"x-dead-letter-strategy":   "at-least-once",  // keep a message until the dead-letter queue has it
		"x-overflow":               "reject-publish", // that strategy requires it
	})
}

func declareQueue(channel *amqp.Channel, queue, exchange string, routingKeys []string, arguments amqp.Table) error {
	const durable = true
	if _, err := channel.QueueDeclare(queue, durable, false, false, false, arguments); err != nil {
		return fmt.Errorf("declaring queue %q: %w", queue, err)
	}
	for _, key := range routingKeys {
		if err := channel.QueueBind(queue, key, exchange, false, nil); err != nil {
			return fmt.Errorf("binding queue %q to exchange %q: %w", queue, exchange, err)
		}
	}
	return nil
}
