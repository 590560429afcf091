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
	ConfirmTime  time.Duration // time from publishing the test message until its outcome
	ConfirmError error         // nil if RabbitMQ returned and confirmed the test message, as it has to; otherwise what went wrong
}

// Check connects to RabbitMQ, finds out whether events could be published, and disconnects. Its test messages reach no queue. Check returns
// an error if a setting is wrong, or if it can't connect. All other problems are in the result.
func Check(ctx context.Context, o Options) (*CheckResult, error) {
	p, err := New(o)
	if err != nil {
		return nil, err
	}
	s, err := p.connect(ctx, func(*session) error { return nil })
	if err != nil {
		return nil, err
	}
	defer s.close()
	defer context.AfterFunc(ctx, func() { s.abort(errors.New("RabbitMQ gave no answer in time")) })()
	result := &CheckResult{URL: s.endpoint.redacted}
	result.Version, _ = s.conn.Properties["version"].(string)
	if result.ExchangeMissing = o.ExchangeType != "" && replyCode(s.request(o.findExchange)) == amqp.NotFound; !result.ExchangeMissing {
		result.ExchangeError = s.declareExchange(true)
	}
	p.setState(s, State{Connected: true})
	id, began := uuid.New(), time.Now()
	test := event.Event{ID: id, Queue: new("outbox-relay doctor " + id.String()), RoutingKey: new("")}
	switch outcome := p.Publish(ctx, []event.Event{test})(s.ctx)[0]; outcome.Verdict {
	case event.Returned:
		result.ConfirmTime = time.Since(began)
	case event.Acked:
		result.ConfirmError = errors.New("a message without a queue was confirmed but not returned, so events without a queue would be lost")
	default:
		result.ConfirmError = errors.New(outcome.Reason)
	}
	return result, nil
}

// declareExchange declares the configured exchange. If no exchange type is configured, it only checks that the exchange exists. It can also
// check that RabbitMQ accepts messages for it.
func (s *session) declareExchange(checkPermission bool) error {
	o := s.opts
	err := s.request(func(ch *amqp.Channel) error {
		if o.Exchange == "" || o.ExchangeType == "" {
			return o.findExchange(ch)
		}
		const durable, autoDelete, internal, noWait = true, false, false, false
		return ch.ExchangeDeclare(o.Exchange, o.ExchangeType, durable, autoDelete, internal, noWait, nil)
	})
	if err == nil && checkPermission {
		err = s.request(o.checkWritePermission)
	}
	if err != nil && !isTopicDenied(err) { // otherwise the user may publish with other routing keys
		return o.explainExchangeError(err, s.endpoint.uri.Vhost)
	}
	return nil
}

// findExchange returns an error if the configured exchange does not exist.
func (o *Options) findExchange(ch *amqp.Channel) error {
	if o.Exchange == "" { // the default exchange
		return nil
	}
	return ch.ExchangeDeclarePassive(o.Exchange, amqp.ExchangeTopic, false, false, false, false, nil) // RabbitMQ looks only at the name
}

// checkWritePermission returns an error if RabbitMQ denies messages for the configured exchange. It publishes a message in an AMQP
// transaction, and rolls the transaction back. So RabbitMQ checks the permission, but no queue gets the message.
func (o *Options) checkWritePermission(ch *amqp.Channel) error {
	if err := ch.Tx(); err != nil {
		return err
	}
	// Without this header, an exchange of the type x-recent-history would store the message in spite of the rollback.
	test := amqp.Publishing{Headers: amqp.Table{"x-recent-history-no-store": true}}
	if err := ch.Publish(o.Exchange, "outbox-relay.test", false, false, test); err != nil {
		return err
	}
	return ch.TxRollback()
}

// request calls f with a channel of its own, because RabbitMQ closes the channel if it denies a request.
func (s *session) request(f func(*amqp.Channel) error) error {
	ch, err := s.conn.Channel()
	if err != nil {
		return fmt.Errorf("opening a channel: %w", err)
	}
	defer func() { _ = ch.Close() }()
	return f(ch)
}
