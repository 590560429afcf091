// Command watermill sends a message to a Watermill subscriber, directly and through the outbox, and prints what arrives.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/outbox"
)

func before(publisher message.Publisher, topic string, msg *message.Message) error {
	return publisher.Publish(topic, msg)
}

func after(ctx context.Context, tx pgx.Tx, config amqp.Config, topic string, msg *message.Message) error {
	publishing, err := config.Marshaler.Marshal(msg)
	if err != nil {
		return err
	}
	exchange := config.Exchange.GenerateName(topic)
	return outbox.Enqueue(ctx, tx, outbox.Event{
		AggregateType: "order", AggregateID: "42", EventType: topic,
		Exchange: &exchange, RoutingKey: config.Publish.GenerateRoutingKey(topic),
		Headers: publishing.Headers, PayloadBytes: publishing.Body,
	})
}

func main() {
	const topic = "orders"
	ctx, url, logger := context.Background(), os.Getenv("AMQP_URL"), watermill.NewStdLogger(false, false)
	conn, err := pgx.Connect(ctx, os.Getenv("DATABASE_URL"))
	check(err)
	msg := message.NewMessage("m1", []byte("not JSON \xff"))
	msg.Metadata.Set("tenant", "acme")

	for _, config := range []amqp.Config{
		amqp.NewDurablePubSubConfig(url, amqp.GenerateQueueNameTopicNameWithSuffix("billing")),
		amqp.NewDurableQueueConfig(url),
	} {
		subscriber, err := amqp.NewSubscriber(config, logger)
		check(err)
		messages, err := subscriber.Subscribe(ctx, topic)
		check(err)
		publisher, err := amqp.NewPublisher(config, logger)
		check(err)

		check(before(publisher, topic, msg))
		check(pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return after(ctx, tx, config, topic, msg) }))
		for range 2 {
			got := <-messages
			fmt.Printf("%s %s %q\n", got.UUID, got.Metadata.Get("tenant"), got.Payload)
			got.Ack()
		}
	}
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}
