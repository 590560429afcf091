package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	amqp "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/stack"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// consumer is an inbox.Consumer whose effect has no unique key, so that the test can find effects that were applied twice. It connects to
// RabbitMQ through proxies, so that it can lose its connection between the commit and the acknowledgement, as in a crash.
type consumer struct {
	outbox *outbox
	ledger *ledger
	link   proxies

	mu     sync.Mutex
	random *rand.Rand
}

// declareQueues declares the queues for events and dead letters, with their exchanges.
func (o *outbox) declareQueues() error {
	arguments := func(ordered bool) amqp.Table {
		// A queue that has more messages than a new limit allows drops them, unless it already rejects what is too much.
		table := amqp.Table{"x-single-active-consumer": ordered, "x-overflow": "reject-publish"}
		if o.quorum {
			table["x-queue-type"] = "quorum"
		}
		return table
	}
	return kit.WithChannel(o.amqpURL, func(ch *amqp.Channel) error {
		return errors.Join(kit.DeclareQueue(ch, exchange, o.qualify(queue), o.qualify("chaos.*"), arguments(false)),
			kit.DeclareQueue(ch, exchange, o.qualify(orderedQueue), o.qualify("ordered.*"), arguments(true)),
			kit.DeclareQueue(ch, deadLetters, deadLetters, "#", nil))
	})
}

// checkDeadLetters returns an error unless the dead-letter queue is empty.
func (o *outbox) checkDeadLetters() error {
	return kit.WithChannel(o.amqpURL, func(ch *amqp.Channel) error {
		q, err := ch.QueueDeclarePassive(deadLetters, true, false, false, false, nil)
		if q.Messages > 0 {
			return fmt.Errorf("there are %d", q.Messages)
		}
		return err
	})
}

// run consumes from both queues until ctx is done.
func (c *consumer) run(ctx context.Context, amqpURLs []string, logfile string) error {
	log, err := os.Create(logfile)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()
	if c.link, err = newProxies(amqpURLs...); err != nil {
		return err
	}
	defer c.link.Close()
	databaseURL := c.outbox.databaseURL
	if c.outbox.isQuiet {
		databaseURL += "&pool_max_conns=1" // because the server allows only 200 connections
	}
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		return err
	}
	defer pool.Close()
	o := inbox.DefaultOptions()
	o.Name, o.DeadLetterExchange = "chaos", deadLetters
	o.AMQPURLs = c.link.vhostURLs(c.outbox.entry)
	o.Database, o.Schema = pool, inbox.Schema(c.outbox.schema)
	o.Handle, o.Observe = c.handle, c.observe
	o.Logger = slog.New(slog.NewTextHandler(log, nil))
	var group errgroup.Group
	for _, o.Queue = range []string{c.outbox.qualify(queue), c.outbox.qualify(orderedQueue)} {
		consumer, err := inbox.New(o)
		if err != nil {
			return err
		}
		group.Go(func() error { return consumer.Run(ctx) })
	}
	return group.Wait()
}

// handle applies the effect of an event. It records messages that no writer has sent.
func (c *consumer) handle(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
	d, err := read(&m.Delivery)
	if err == nil && !c.ledger.knows(d.number) {
		err = fmt.Errorf("number %d was never given out", d.number)
	}
	if err != nil {
		c.ledger.addFinding("INVENTED: message %q, %.100q: %v", m.MessageId, m.Body, err)
		return fmt.Errorf("%w: %w", inbox.ErrPoison, err)
	}
	if m.OrderingKey != "" {
		if err := c.checkOrder(ctx, tx, m); err != nil {
			return err
		}
	}
	_, err = tx.Exec(ctx, "insert into effects (number) values ($1)", d.number)
	return err
}

// observe records the outcome of each delivery. For one in 2000 it cuts the connection, so that the message is not acknowledged.
func (c *consumer) observe(m *inbox.Message, outcome inbox.Outcome) {
	d, err := read(&m.Delivery)
	if err != nil || !c.ledger.knows(d.number) {
		return // handle has recorded it
	}
	d.receiver = c.outbox.name
	c.ledger.deliver(d, outcome)
	c.mu.Lock()
	dies := c.random.IntN(2000) == 0
	c.mu.Unlock()
	if dies {
		c.link.ForEach((*stack.Proxy).Cut)
		if err := c.link.Resume(); err != nil {
			c.ledger.addFinding("a consumer's proxy does not come back: %v", err)
		}
	}
}

// read parses a message. It returns an error if the numbers in the properties and in the body differ.
func read(m *amqp.Delivery) (d delivery, err error) {
	d.redelivered = m.Redelivered
	d.outboxName, _ = m.Headers["x-outbox"].(string)
	if d.id, err = uuid.Parse(m.MessageId); err != nil {
		return d, err
	}
	if d.number, err = strconv.Atoi(m.CorrelationId); err != nil {
		return d, err
	}
	attempt, _ := m.Headers["x-outbox-attempt"].(string)
	if d.attempt, err = strconv.Atoi(attempt); err != nil {
		return d, fmt.Errorf("its attempt: %w", err)
	}
	var body struct{ Number int }
	if err := json.Unmarshal(m.Body, &body); err != nil {
		return d, err
	}
	if body.Number != d.number {
		return d, fmt.Errorf("its body is that of number %d, not %d", body.Number, d.number)
	}
	return d, nil
}
