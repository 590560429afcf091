package publisher

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
)

// CheckResult is the result of Check.
type CheckResult struct {
	URL     string // the URL that Check has connected to, without user and password
	Version string // RabbitMQ's version, or "" if it does not report one

	ExchangeMissing bool  // whether the configured exchange does not exist yet; this is no error, because the relay will declare it
	ExchangeError   error // why the relay can't publish to the configured exchange; nil if it can

	// Check publishes a test message for a queue that does not exist. So RabbitMQ has to return the message, and then to confirm it.
	ConfirmTime  time.Duration // time from publishing the test message until its confirm
	ConfirmError error         // nil if RabbitMQ returned and confirmed the test message, as it has to; otherwise what went wrong
}

// Check connects to RabbitMQ, finds out whether events could be published, and disconnects. Its test messages reach no queue. Check returns
// an error if a setting is wrong, or if it can't connect. All other problems are in the result.
func Check(ctx context.Context, o Options) (*CheckResult, error) {
	p, err := New(o)
	if err != nil {
		return nil, err
	}
	s, err := p.openSession(ctx, nil)
	if err != nil {
		return nil, err
	}
	defer s.close()
	defer context.AfterFunc(ctx, s.socket.abort)()
	result := &CheckResult{URL: s.endpoint.redacted}
	if version, ok := s.conn.Properties["version"].(string); ok {
		result.Version = version
	}
	result.ConfirmTime, result.ConfirmError = measureConfirm(ctx, s)
	if result.ExchangeMissing = o.ExchangeType != "" && s.exchangeIsMissing(o.Exchange); !result.ExchangeMissing {
		p.exchangeDenied.Store(true) // makes declareExchange check the permission
		result.ExchangeError = p.declareExchange(s)
	}
	return result, nil
}

// exchangeIsMissing reports whether an exchange does not exist.
func (s *session) exchangeIsMissing(name string) bool {
	const durable, autoDelete, internal, noWait = true, false, false, false
	err := s.withNewChannel(func(ch *amqp.Channel) error {
		return ch.ExchangeDeclarePassive(name, amqp.ExchangeTopic, durable, autoDelete, internal, noWait, nil)
	})
	e, ok := errors.AsType[*amqp.Error](err)
	return ok && e.Code == amqp.NotFound
}

// checkWritePermission returns an error if RabbitMQ denies messages for an exchange. It publishes a message in an AMQP transaction, and
// rolls the transaction back. So RabbitMQ checks the permission, but no queue gets the message.
func (s *session) checkWritePermission(exchange string) error {
	err := s.withNewChannel(func(ch *amqp.Channel) error {
		if err := ch.Tx(); err != nil {
			return err
		}
		if err := ch.Publish(exchange, "outbox-relay.test", false, false, amqp.Publishing{}); err != nil {
			return err
		}
		return ch.TxRollback()
	})
	if isTopicDenied(err) {
		return nil // the user may publish with other routing keys
	}
	return err
}

// withNewChannel opens a channel on the session's connection, calls request with the channel, and closes it. The main channel
// stays open if RabbitMQ denies the request.
func (s *session) withNewChannel(request func(*amqp.Channel) error) error {
	defer s.limitRequest().Stop()
	ch, err := s.conn.Channel()
	if err != nil {
		return err
	}
	err = request(ch)
	_ = ch.Close() // already closed if RabbitMQ denied the request
	return err
}

// measureConfirm publishes a message for a queue that does not exist, and returns the time until its confirm. It also checks that RabbitMQ
// returns the message.
func measureConfirm(ctx context.Context, s *session) (time.Duration, error) {
	id := uuid.New()
	m := &message{event: event.Event{ID: id}, dest: destination{routingKey: "outbox-relay doctor " + id.String()}}
	began := time.Now()
	err := s.publish(nil, m, amqp.Publishing{MessageId: id.String()})
	if err != nil {
		return 0, errors.New(errorText(err))
	}
	confirm := m.confirm.Load()
	select {
	case <-confirm.Done():
	case <-s.lost:
		return 0, errors.New(errorText(s.lossCause))
	case <-ctx.Done():
		return 0, fmt.Errorf("no confirm in %s", time.Since(began).Round(time.Millisecond))
	}
	took := time.Since(began)
	switch {
	case !confirm.Acked() && m.channel.IsClosed(): // the AMQP client reports a nack for each message without an answer
		return 0, errors.New(errorText(s.awaitCloseCause(m.channel)))
	case !confirm.Acked():
		return 0, errors.New("RabbitMQ rejected the message (basic.nack)")
	case !s.isReturned(m):
		return 0, errors.New("a message without a queue was confirmed but not returned, so events without a queue would be lost")
	}
	return took, nil
}
