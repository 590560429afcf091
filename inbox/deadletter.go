package inbox

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"
)

// giveUp publishes a copy of the message to the dead-letter exchange, and acknowledges the message after RabbitMQ has confirmed the copy.
// It retries until this succeeds or sessionCtx is done. It does not use basic.reject, because the dead letter would then not contain the
// error. Besides, RabbitMQ would delete the message if the queue has no dead-letter exchange of its own.
func (s *session) giveUp(sessionCtx context.Context, m *Message, failure error, attempts int) {
	log := s.opts.Logger.With("event_id", m.MessageId, "event_type", m.Type, "aggregate_id", m.AggregateID, "attempt", attempts,
		"exchange", s.opts.DeadLetterExchange)
	for try := 0; ; try++ {
		err := s.publishDeadLetter(sessionCtx, m.RoutingKey, s.newDeadLetter(m, failure, attempts))
		if err == nil {
			log.Error("event given up, and sent to the dead-letter exchange", "error", failure)
			s.recordGivenUp(sessionCtx, m, failure)
			s.acknowledge(m, DeadLettered)
		} else if sessionCtx.Err() == nil && s.deadLetterOutage.AllowError(err) {
			log.Error("event given up, but not accepted by the dead-letter exchange, will retry", "error", err)
		}
		if errors.Is(failure, errAbandoned) && s.areAllWorkersAbandoned() {
			// Stop only after trying to dead-letter the event. Otherwise the restarted consumer would hang on it again.
			s.end(errAbandoned)
		}
		if err == nil || sessionCtx.Err() != nil {
			return
		}
		s.backOff(sessionCtx, m, backoffDelay(minRetryDelay, maxRetryDelay, try))
	}
}

// publishDeadLetter waits for the dead letters of other goroutines, and then publishes letter, unless sessionCtx is done.
func (s *session) publishDeadLetter(sessionCtx context.Context, routingKey string, letter amqp.Publishing) error {
	s.deadLetters.mu.Lock()
	defer s.deadLetters.mu.Unlock()
	if err := sessionCtx.Err(); err != nil {
		return err
	}
	ctx, cancel := s.withTimeout(sessionCtx)
	defer cancel()
	err := s.deadLetters.publish(ctx, routingKey, letter)
	if err != nil {
		s.deadLetters.close() // so that a late return is not taken for that of the next message
		sleep(sessionCtx, outageRetryInterval)
	}
	return err
}

// deadLetterPublisher publishes one dead letter at a time. It has its own connection, because RabbitMQ may stop reading from connections that
// publish, for example when its disk is full. On the consumer's connection, this would also stop the acknowledgements.
type deadLetterPublisher struct {
	opts *Options
	node int

	mu       sync.Mutex       // held by the caller of the methods
	conn     *amqp.Connection // nil before the first dead letter, and after close
	abort    func()           // closes the socket of conn
	channel  *amqp.Channel
	returned chan amqp.Return
	closed   chan *amqp.Error
}

func (p *deadLetterPublisher) connect(ctx context.Context) error {
	conn, abort, err := p.opts.dial(ctx, p.node, "inbox "+p.opts.Name+", dead letters")
	if err != nil {
		return fmt.Errorf("connecting to RabbitMQ: %w", err)
	}
	p.conn, p.abort = conn, abort
	defer context.AfterFunc(ctx, abort)()
	if p.channel, err = conn.Channel(); err != nil {
		return fmt.Errorf("opening a channel: %w", err)
	}
	p.returned = p.channel.NotifyReturn(make(chan amqp.Return, 1))
	p.closed = p.channel.NotifyClose(make(chan *amqp.Error, 1))
	if err := p.channel.Confirm(false); err != nil {
		return fmt.Errorf("asking for confirms: %w", err)
	}
	return nil
}

func (p *deadLetterPublisher) close() {
	if p.conn != nil {
		closeConn(p.conn)
		p.conn = nil
	}
}

// publish connects if necessary, publishes letter, and waits for the confirm. After an error the caller must call close.
func (p *deadLetterPublisher) publish(ctx context.Context, routingKey string, letter amqp.Publishing) error {
	if p.conn == nil || p.conn.IsClosed() {
		if err := p.connect(ctx); err != nil {
			return err
		}
	}
	if frameMax := p.conn.Config.FrameSize; frameMax > 0 && encodedSize(letter.Headers)+frameReserve > frameMax {
		// RabbitMQ might never accept the letter, or no client could read it, because all headers have to fit into one frame.
		maps.DeleteFunc(letter.Headers, func(name string, _ any) bool { return !slices.Contains(inboxHeaders, name) })
		letter.Headers["x-inbox-headers-dropped"] = true
	}
	routingKey = routingKey[:min(len(routingKey), math.MaxUint8)] // AMQP's limit; the key may come from a header

	defer context.AfterFunc(ctx, p.abort)() // abort when ctx is done, because publishing ignores ctx
	const mandatory, immediate = true, false
	confirm, err := p.channel.PublishWithDeferredConfirm(p.opts.DeadLetterExchange, routingKey, mandatory, immediate, letter)
	if err != nil {
		return fmt.Errorf("publishing: %w", err)
	}
	acked, err := confirm.WaitContext(ctx)
	if err != nil {
		return fmt.Errorf("waiting for the confirm: %w", err)
	}
	if !acked {
		select {
		case cause := <-p.closed: // for example because the exchange does not exist
			return closeError(cause)
		case <-time.After(closeTimeout):
			return errors.New("RabbitMQ rejected the message (basic.nack)")
		}
	}
	select {
	case r := <-p.returned: // if RabbitMQ returns a message, it does so before the confirm, so the message is already in this channel
		return fmt.Errorf("no queue is bound to the dead-letter exchange for routing key %q (%s)", r.RoutingKey, r.ReplyText)
	default:
		return nil
	}
}

// frameReserve is the room in a frame for the properties of a dead letter, and for the headers that its queue adds.
const frameReserve = 2048

// inboxHeaders are the headers that newDeadLetter adds.
var inboxHeaders = []string{"x-inbox-consumer", "x-inbox-queue", "x-inbox-attempts", "x-inbox-error"}

// encodedSize returns an upper bound for the bytes that the value of a header needs in a frame.
func encodedSize(value any) int {
	size := 5 // the type and the length
	switch value := value.(type) {
	case string:
		size += len(value)
	case []byte:
		size += len(value)
	case []any:
		for _, element := range value {
			size += encodedSize(element)
		}
	case amqp.Table:
		for name, member := range value {
			size += 1 + len(name) + encodedSize(member)
		}
	case nil, bool:
		return 2
	default:
		return 9
	}
	return size
}

// newDeadLetter returns a copy of the message, with additional headers that say which consumer gave up the event, and why. The copy has
// no expiration, so that it stays in the dead-letter queue.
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
		AppId: m.AppId, ReplyTo: m.ReplyTo, Body: m.Body,
	}
}

// recordGivenUp saves in the inbox that the event is given up, so that operators can find it. The event then has all its attempts again if it
// comes back. During an outage of the database, recordGivenUp retries until sessionCtx is done. It only logs other errors, because the
// dead letter is already safe.
func (s *session) recordGivenUp(sessionCtx context.Context, m *Message, failure error) {
	if m.EventID == uuid.Nil {
		return
	}
	err := s.callGiveUp(sessionCtx, m, errorText(failure))
	// If all workers are abandoned, they may keep all connections of the pool for ever.
	for try := 0; isOutage(err) && sessionCtx.Err() == nil && !s.areAllWorkersAbandoned(); try++ {
		s.reportOutage(m, err)
		sleep(sessionCtx, backoffDelay(minRetryDelay, maxRetryDelay, try))
		err = s.callGiveUp(sessionCtx, m, errorText(failure))
	}
	if err != nil {
		s.opts.Logger.Warn("the inbox could not record that the event is given up", "event_id", m.EventID, "error", err)
	}
}

// callGiveUp calls the SQL function give_up. If the schema is too old to have it, or the role may not call it, callGiveUp only deletes the
// event's failed attempts.
func (c *Consumer) callGiveUp(sessionCtx context.Context, m *Message, text string) error {
	ctx, cancel := c.withTimeout(sessionCtx)
	defer cancel()
	err := c.call(ctx, nil, "give_up($1, $2, $3, $4)", c.opts.Name, m.EventID, text, c.opts.Queue)
	switch {
	case hasSQLState(err, "22P05"): // untranslatable_character: the database's encoding does not have all characters of the text or the queue
		return c.call(ctx, nil, "give_up($1, $2, $3)", c.opts.Name, m.EventID, strconv.QuoteToASCII(text))
	case hasSQLState(err, "42883", "42501"): // undefined_function, insufficient_privilege
		if c.giveUpMissing.Allow() {
			c.opts.Logger.Warn("operators can't find the events that are given up, because the SQL function give_up is missing or not granted: "+
				"run `outbox-relay migrate`, and then the SQL that `outbox-relay migrate --grants` prints", "schema", c.opts.Schema)
		}
		return c.call(ctx, nil, "forget_failures($1, $2)", c.opts.Name, m.EventID)
	}
	return err
}
