package inbox

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"
)

// giveUp publishes a copy of the message to the dead-letter exchange, and acknowledges the message after RabbitMQ has confirmed the copy.
// It retries until this succeeds or sessionCtx is done. It does not use basic.reject, because the dead letter would then not contain the
// error. Besides, RabbitMQ would delete the message if the queue has no dead-letter exchange of its own.
func (c *Consumer) giveUp(sessionCtx context.Context, url string, m *Message, failure error, attempts int) {
	log := c.opts.Logger.With("event_id", m.MessageId, "event_type", m.Type, "aggregate_id", m.AggregateID, "attempt", attempts)
	for try := 0; sessionCtx.Err() == nil; try++ {
		err := c.publishDeadLetter(sessionCtx, url, m, failure, attempts)
		if err == nil {
			log.Error("event given up, and sent to the dead-letter exchange", "exchange", c.opts.DeadLetterExchange, "error", failure)
			c.forgetFailures(sessionCtx, m)
			c.acknowledge(m, DeadLettered)
			return
		}
		if try == 0 {
			log.Error("event given up, but not accepted by the dead-letter exchange, will retry",
				"exchange", c.opts.DeadLetterExchange, "error", err)
		}
		sleep(sessionCtx, backoffDelay(minRetryDelay, maxRetryDelay, try))
	}
}

// publishDeadLetter publishes a copy of the message to the dead-letter exchange, and waits for the confirm. It uses a separate connection,
// because RabbitMQ may stop reading from connections that publish, for example when its disk is full. On the consumer's own connection,
// this would also stop the acknowledgements.
func (c *Consumer) publishDeadLetter(sessionCtx context.Context, url string, m *Message, failure error, attempts int) error {
	ctx, cancel := c.withTimeout(sessionCtx)
	defer cancel()
	conn, abort, err := dial(ctx, url, "inbox "+c.opts.Name+", dead letters")
	if err != nil {
		return fmt.Errorf("connecting to RabbitMQ: %w", err)
	}
	defer closeConn(conn)
	defer context.AfterFunc(ctx, abort)() // abort when ctx is done, because publishing ignores ctx
	channel, err := conn.Channel()
	if err != nil {
		return fmt.Errorf("opening a channel: %w", err)
	}
	returned := channel.NotifyReturn(make(chan amqp.Return, 1))
	closed := channel.NotifyClose(make(chan *amqp.Error, 1))
	if err := channel.Confirm(false); err != nil {
		return fmt.Errorf("asking for confirms: %w", err)
	}
	const mandatory, immediate = true, false
	confirm, err := channel.PublishWithDeferredConfirm(c.opts.DeadLetterExchange, m.RoutingKey, mandatory, immediate,
		c.newDeadLetter(m, failure, attempts))
	if err != nil {
		return fmt.Errorf("publishing: %w", err)
	}
	acked, err := confirm.WaitContext(ctx)
	if err != nil {
		return fmt.Errorf("waiting for the confirm: %w", err)
	}
	if !acked {
		select {
		case cause := <-closed: // for example because the exchange does not exist
			return closeError(cause)
		case <-time.After(closeTimeout):
			return errors.New("RabbitMQ rejected the message (basic.nack)")
		}
	}
	select {
	case r := <-returned: // if RabbitMQ returns a message, it does so before the confirm, so the message is already in this channel
		return fmt.Errorf("no queue is bound to the dead-letter exchange for routing key %q (%s)", r.RoutingKey, r.ReplyText)
	default:
		return nil
	}
}

// newDeadLetter returns a copy of the message, with additional headers that say which consumer gave up the event, and why.
func (c *Consumer) newDeadLetter(m *Message, failure error, attempts int) amqp.Publishing {
	headers := maps.Clone(m.Headers)
	if headers == nil {
		headers = amqp.Table{}
	}
	headers["x-inbox-consumer"] = c.opts.Name
	headers["x-inbox-queue"] = c.opts.Queue
	headers["x-inbox-attempts"] = int64(attempts)
	headers["x-inbox-error"] = errorText(failure)
	return amqp.Publishing{
		Headers: headers, ContentType: m.ContentType, ContentEncoding: m.ContentEncoding, DeliveryMode: amqp.Persistent,
		Priority: m.Priority, CorrelationId: m.CorrelationId, MessageId: m.MessageId, Timestamp: m.Timestamp, Type: m.Type,
		AppId: m.AppId, ReplyTo: m.ReplyTo, Body: m.Body, // no Expiration, so that the dead letter stays in its queue
	}
}

// forgetFailures sets the number of the event's failed attempts back to 0, so that the event has all its attempts again if somebody puts
// the dead letter back into the queue.
func (c *Consumer) forgetFailures(sessionCtx context.Context, m *Message) {
	if m.EventID == uuid.Nil {
		return
	}
	ctx, cancel := c.withTimeout(sessionCtx)
	defer cancel()
	tx, err := c.opts.Database.Begin(ctx)
	if err == nil {
		defer rollback(ctx, tx)
		if _, err = tx.Exec(ctx, c.opts.Schema.callStatement("forget_failures($1, $2)"), c.opts.Name, m.EventID); err == nil {
			err = tx.Commit(ctx)
		}
	}
	if err != nil {
		c.opts.Logger.Warn("the event's row in inbox_failures could not be deleted", "event_id", m.EventID, "error", err)
	}
}
