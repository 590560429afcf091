package integration_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"
)

// consumer receives whatever the relay publishes, and keeps when. One goroutine reads; it ends with the test.
type consumer struct {
	channel *amqp.Channel
	queue   string

	mu         sync.Mutex
	deliveries map[uuid.UUID][]delivery
	total      int
	failed     error // a message that is none of the relay's
}

type delivery struct {
	at      time.Time
	number  int
	attempt int64
}

// consume binds a queue to the outbox's exchange for these routing keys, by default for all.
func (o *outbox) consume(keys ...string) *consumer {
	o.tb.Helper()
	conn, err := amqp.Dial(o.amqpURL)
	if err != nil {
		o.tb.Fatal(err)
	}
	c := &consumer{deliveries: map[uuid.UUID][]delivery{}}
	var reader sync.WaitGroup
	o.tb.Cleanup(func() {
		_ = conn.Close()
		reader.Wait()
		if c.failed != nil {
			o.tb.Error(c.failed)
		}
	})
	messages, err := c.subscribe(conn, o.exchange, keys)
	if err != nil {
		o.tb.Fatal(err)
	}
	reader.Go(func() {
		for m := range messages {
			c.record(&m)
		}
	})
	return c
}

// consumeDurably binds a durable queue, and reads it again and again where the broker goes away. It acknowledges, so that
// what the broker has confirmed is not lost with its connection; what comes again for that counts once. Several URLs are those of a
// cluster, and then it is a quorum queue.
func (o *outbox) consumeDurably(amqpURLs ...string) *consumer {
	o.tb.Helper()
	c := &consumer{queue: o.exchange, deliveries: map[uuid.UUID][]delivery{}}
	var args amqp.Table
	if len(amqpURLs) > 1 {
		args = amqp.Table{amqp.QueueTypeArg: amqp.QueueTypeQuorum}
	}
	conn, err := amqp.Dial(amqpURLs[0])
	if err == nil {
		err = c.declareDurable(conn, o.exchange, args)
	}
	if err != nil {
		o.tb.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var reader sync.WaitGroup
	o.tb.Cleanup(func() {
		cancel()
		reader.Wait()
		if c.failed != nil {
			o.tb.Error(c.failed)
		}
	})
	reader.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			if conn, err = amqp.Dial(amqpURLs[i%len(amqpURLs)]); err != nil {
				time.Sleep(20 * time.Millisecond)
				continue
			}
			stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
			c.read(conn)
			stop()
			_ = conn.Close()
		}
	})
	return c
}

// declareDurable closes the connection.
func (c *consumer) declareDurable(conn *amqp.Connection, exchange string, args amqp.Table) error {
	defer func() { _ = conn.Close() }()
	ch, err := conn.Channel()
	if err != nil {
		return err
	}
	if err := ch.ExchangeDeclare(exchange, "topic", true, false, false, false, nil); err != nil {
		return err
	}
	if _, err := ch.QueueDeclare(c.queue, true, false, false, false, args); err != nil {
		return err
	}
	return ch.QueueBind(c.queue, "#", exchange, false, nil)
}

// read returns when the connection is lost.
func (c *consumer) read(conn *amqp.Connection) {
	ch, err := conn.Channel()
	if err != nil {
		return
	}
	if err := ch.Qos(1000, 0, false); err != nil {
		return
	}
	messages, err := ch.Consume(c.queue, "", false, false, false, false, nil)
	if err != nil {
		return
	}
	for m := range messages {
		if !m.Redelivered || !c.has(m.MessageId) {
			c.record(&m)
		}
		_ = m.Ack(false)
	}
}

func (c *consumer) has(messageID string) bool {
	id, err := uuid.Parse(messageID)
	c.mu.Lock()
	defer c.mu.Unlock()
	return err == nil && len(c.deliveries[id]) > 0
}

func (c *consumer) subscribe(conn *amqp.Connection, exchange string, keys []string) (<-chan amqp.Delivery, error) {
	var err error
	if c.channel, err = conn.Channel(); err != nil {
		return nil, err
	}
	if err := c.channel.ExchangeDeclare(exchange, "topic", true, false, false, false, nil); err != nil {
		return nil, err
	}
	q, err := c.channel.QueueDeclare("", false, false, true, false, nil)
	if err != nil {
		return nil, err
	}
	c.queue = q.Name
	if len(keys) == 0 {
		keys = []string{"#"}
	}
	for _, key := range keys {
		if err := c.channel.QueueBind(c.queue, key, exchange, false, nil); err != nil {
			return nil, err
		}
	}
	return c.channel.Consume(c.queue, "", true, true, false, false, nil)
}

func (c *consumer) record(m *amqp.Delivery) {
	now := time.Now()
	var body struct{ Number int }
	id, err := uuid.Parse(m.MessageId)
	if err == nil {
		err = json.Unmarshal(m.Body, &body)
	}
	text, _ := m.Headers["x-outbox-attempt"].(string)
	attempt, _ := strconv.ParseInt(text, 10, 64)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.failed = fmt.Errorf("consumed a message with the id %q and the body %q: %w", m.MessageId, m.Body, err)
		return
	}
	c.deliveries[id] = append(c.deliveries[id], delivery{at: now, number: body.Number, attempt: attempt})
	c.total++
}

// events is how many different ones were consumed.
func (c *consumer) events() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.deliveries)
}

// messages is how many were consumed, repeats included.
func (c *consumer) messages() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.total
}
