package kit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// Demo is a run of a demo. Its methods may be called by any goroutine.
type Demo struct {
	Fail context.CancelCauseFunc // ends the demo with an error

	mu       sync.Mutex
	cleanups []func() error
}

// RunDemo calls run, and then the functions that it has deferred. It is no error if ctx is done early.
func RunDemo(ctx context.Context, out io.Writer, run func(context.Context, *Demo) error) error {
	running, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	d := &Demo{Fail: fail}
	err := run(running, d)
	if ctx.Err() != nil {
		fmt.Fprintln(out, "\nAsked to stop.")
		err = nil
	} else if cause := context.Cause(running); cause != nil {
		err = cause // err is only a consequence of cause
	}
	var left error
	for _, cleanUp := range slices.Backward(d.cleanups) {
		left = errors.Join(left, cleanUp())
	}
	if left == nil {
		fmt.Fprintln(out, "\nStopped. No process, file or table of the demo is left.")
	}
	return errors.Join(err, left)
}

// Defer has cleanUp called at the end of the demo, before those that were deferred earlier.
func (d *Demo) Defer(cleanUp func() error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cleanups = append(d.cleanups, cleanUp)
}

// lastType is the type of the message that Drain sends. When it arrives, all earlier messages have arrived.
const lastType = "demo.last"

// Consumer receives the events about orders. It has one goroutine, which ends with the demo.
type Consumer struct {
	ch    *amqp.Channel
	queue string
	last  chan struct{} // receives a value when a message of lastType has arrived
}

// Consume binds a quorum queue to the exchange, and calls handle for each message. The demo fails if handle does, or if the connection is
// lost. At its end the queue and the exchange are deleted.
func (d *Demo) Consume(url, exchange, queue string, handle func(*amqp.Delivery) error) (*Consumer, error) {
	conn, err := amqp.Dial(url)
	if err != nil {
		return nil, fmt.Errorf("connecting to RabbitMQ (AMQP_URL): %w", err)
	}
	c := &Consumer{queue: queue, last: make(chan struct{}, 1)}
	deliveries, err := c.subscribe(conn, exchange)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("preparing the consumer: %w", err), conn.Close())
	}
	closed := conn.NotifyClose(make(chan *amqp.Error, 1))
	var receiving sync.WaitGroup
	receiving.Go(func() {
		for m := range deliveries {
			if m.Type == lastType {
				c.last <- struct{}{}
			} else if err := handle(&m); err != nil {
				d.Fail(fmt.Errorf("handling a message: %w", err))
			}
			_ = m.Ack(false) // an error means that the connection is lost, which also ends the loop
		}
		if cause := <-closed; cause != nil {
			d.Fail(fmt.Errorf("the consumer has lost RabbitMQ: %w", cause))
		}
	})
	d.Defer(func() error {
		defer receiving.Wait()
		if conn.IsClosed() {
			return nil
		}
		_, err := c.ch.QueueDelete(queue, false, false, false)
		return errors.Join(err, c.ch.ExchangeDelete(exchange, false, false), conn.CloseDeadline(time.Now().Add(time.Minute)))
	})
	return c, nil
}

func (c *Consumer) subscribe(conn *amqp.Connection, exchange string) (_ <-chan amqp.Delivery, err error) {
	const prefetch = 500
	if c.ch, err = conn.Channel(); err != nil {
		return nil, err
	}
	if err := c.ch.ExchangeDeclare(exchange, amqp.ExchangeTopic, true, false, false, false, nil); err != nil {
		return nil, err
	}
	// A quorum queue can't be exclusive. So if the demo is killed, RabbitMQ deletes the queue after a minute without a consumer.
	arguments := amqp.Table{amqp.QueueTypeArg: amqp.QueueTypeQuorum, amqp.QueueTTLArg: time.Minute.Milliseconds()}
	if _, err := c.ch.QueueDeclare(c.queue, true, false, false, false, arguments); err != nil {
		return nil, err
	}
	if err := errors.Join(c.ch.QueueBind(c.queue, "order.#", exchange, false, nil), c.ch.Qos(prefetch, 0, false)); err != nil {
		return nil, err
	}
	return c.ch.Consume(c.queue, "", false, false, false, false, nil)
}

// Drain waits until all messages that are in the queue now have been handled, or returns an error after timeout.
func (c *Consumer) Drain(ctx context.Context, timeout time.Duration) error {
	if err := c.ch.PublishWithContext(ctx, "", c.queue, true, false, amqp.Publishing{Type: lastType}); err != nil {
		return fmt.Errorf("asking for the end of the queue: %w", err)
	}
	select {
	case <-c.last:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(timeout):
		return fmt.Errorf("the queue's end has not arrived after %s", timeout)
	}
}
