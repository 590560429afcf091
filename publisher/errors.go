package publisher

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
)

var (
	errStopping       = errors.New("the relay is stopping")
	errConfirmTimeout = errors.New("RabbitMQ gave no confirm in time (--confirm-timeout)")
	errExchangeDenied = errors.New("RabbitMQ denies the configured exchange")
)

// explain returns an error that tells the user what err means, and how to solve the problem.
func explain(err error, format string, args ...any) error {
	return fmt.Errorf("%s (%s)", fmt.Sprintf(format, args...), errorText(err))
}

// errorText returns the text of an error for logs and for the last_error column. If RabbitMQ has sent the error, the text begins with
// RabbitMQ's reply code, such as 404. Errors that the AMQP client has created have no meaningful code.
func errorText(err error) string {
	e, ok := err.(*amqp.Error) //nolint:errorlint // if err wraps an *amqp.Error, its own text says more
	switch {
	case ok && e.Server:
		return fmt.Sprintf("%d %s", e.Code, e.Reason)
	case ok:
		return e.Reason
	}
	return err.Error()
}

// replyCode returns the reply code of an error that RabbitMQ has sent, and 0 for other errors.
func replyCode(err error) int {
	if e, ok := err.(*amqp.Error); ok && e.Server { //nolint:errorlint // a wrapped error belongs to a request, and not to a message
		return e.Code
	}
	return 0
}

// isClosedByPeer reports whether an attempt to connect may have failed because the server closed the connection. With TLS 1.3 a server can
// deny the client's certificate after the client has completed its part of the handshake. The client then gets the server's TLS error, or
// finds only that the connection is closed. The AMQP client does not always keep the type of such an error, so look at the text, too.
func isClosedByPeer(err error) bool {
	text := errorText(err)
	return errors.Is(err, amqp.ErrClosed) || errors.Is(err, net.ErrClosed) ||
		strings.Contains(text, "remote error: tls:") || strings.Contains(text, "connection reset by peer")
}

// explainDialError adds an explanation to the error of a failed attempt to connect. The result can be logged, because RabbitMQ and the AMQP
// client put no password into their errors.
func explainDialError(err error, uri amqp.URI) error {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return explain(err, "RabbitMQ's certificate is signed by an unknown CA; set --amqp-ca-file to the CA's certificate")
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return explain(err, "the server does not use TLS at that port; the usual port for amqps is 5671")
	}
	if uri.Scheme == "amqps" && isClosedByPeer(err) {
		return explain(err, "RabbitMQ closed the connection during the TLS handshake; it may require a client certificate (--amqp-cert-file)")
	}
	e, ok := errors.AsType[*amqp.Error](err)
	switch {
	case !ok:
		return err
	case e.Code == amqp.AccessRefused:
		return explain(err, "user %q is denied access: the name or password is wrong, or this user may only connect from "+
			"RabbitMQ's own host", uri.Username)
	case e.Code == amqp.NotAllowed:
		return explain(err, "user %q can't connect to vhost %q: the vhost does not exist, the user has no permission for it, "+
			"or a connection limit is reached", uri.Username, uri.Vhost)
	}
	return explain(err, "the AMQP handshake failed; check that the port is RabbitMQ's, and whether the URL has to begin with amqp or amqps")
}

// explainExchangeError adds an explanation to the error of declaring or using the configured exchange.
func (o *Options) explainExchangeError(err error, vhost string) error {
	name := fmt.Sprintf("exchange %q in vhost %q", o.Exchange, vhost)
	switch replyCode(err) {
	case amqp.PreconditionFailed:
		return explain(err, "%s is not a durable %s exchange without arguments; set --exchange-type to its type, or leave it empty "+
			"to use the exchange as it is", name, o.ExchangeType)
	case amqp.NotFound:
		return explain(err, "%s does not exist; create it, or set --exchange-type so that the relay declares it", name)
	case amqp.AccessRefused:
		return explain(err, "%s can't be declared or used with this user's permissions; grant them, or leave --exchange-type "+
			"empty if the exchange exists", name)
	case amqp.CommandInvalid:
		return explain(err, "%s can't be declared, because RabbitMQ does not support --exchange-type %q", name, o.ExchangeType)
	}
	return fmt.Errorf("checking %s: %s", name, errorText(err))
}

// isCausedByEvent reports whether RabbitMQ closed a channel or a connection because of a message that was published on it.
// CONNECTION_FORCED means a shutdown or an operator's command, and NOT_ALLOWED means a limit on channels.
func isCausedByEvent(err error) bool {
	code := replyCode(err)
	return code != 0 && code != amqp.ConnectionForced && code != amqp.NotAllowed
}

// mayBeCausedByOutbox reports whether an event or its queue may be the reason why a connection was lost. That includes a connection that
// just breaks, because a message can crash RabbitMQ's process for the connection, or get an answer that the AMQP client can't read.
func mayBeCausedByOutbox(err error) bool {
	return !errors.Is(err, errStopping) && !errors.Is(err, errExchangeDenied) && replyCode(err) != amqp.ConnectionForced
}

// isOnlyChannelClosed reports whether RabbitMQ closed only the channel, and not the connection, because of a message.
func isOnlyChannelClosed(err error) bool {
	e, ok := errors.AsType[*amqp.Error](err)
	return ok && e.Recover && isCausedByEvent(err)
}

// isLoginRefused reports whether RabbitMQ denied a message for dest because its OAuth 2 plugin returned an error, as it does for an
// expired token. RabbitMQ's text quotes dest, which producers choose, so a destination that imitates the text does not count.
func isLoginRefused(err error, dest destination) bool {
	const plugin = "backend rabbit_auth_backend_oauth2"
	return replyCode(err) == amqp.AccessRefused && strings.Contains(errorText(err), plugin) &&
		!strings.Contains(dest.exchange+dest.routingKey, plugin)
}

// explainRefusedLogin adds an explanation to an error for which isLoginRefused is true.
func explainRefusedLogin(err error) error {
	return explain(err, "RabbitMQ no longer accepts the login of this connection, for example because its token has expired")
}

// isTopicDenied reports whether RabbitMQ denied a message because the user has no permission for its routing key. In this case the user
// may publish to the exchange with other routing keys (https://www.rabbitmq.com/docs/access-control#topic-authorisation).
func isTopicDenied(err error) bool {
	return replyCode(err) == amqp.AccessRefused && strings.Contains(errorText(err), "access to topic")
}

// isExchangeDenied reports whether RabbitMQ denied a message because its exchange is missing or forbidden.
func isExchangeDenied(err error) bool {
	return (replyCode(err) == amqp.NotFound || replyCode(err) == amqp.AccessRefused) && !isTopicDenied(err)
}

// deniedOutcome returns the outcome of an event because of which RabbitMQ closed a channel or a connection. cause is RabbitMQ's error.
func deniedOutcome(m *message, vhost string, cause error) event.Outcome {
	verdict, why, where := event.ClosedChannel, "RabbitMQ does not allow it for ", m.dest.String()
	if isExchangeDenied(cause) {
		where = fmt.Sprintf("exchange %q", m.dest.exchange) // events with other routing keys get the same outcome
	}
	switch replyCode(cause) {
	case amqp.NotFound:
		why = "there is no such exchange: "
	case amqp.AccessRefused:
		why = "no permission to publish to "
	case amqp.PreconditionFailed:
		verdict, why = event.Unsendable, "RabbitMQ can't accept it for "
		if strings.Contains(errorText(cause), "message size") {
			why = fmt.Sprintf("its payload has %d bytes, which is more than RabbitMQ's setting max_message_size allows; for ", len(m.Payload))
		}
	}
	reason := fmt.Sprintf("%s%s in vhost %q (%s)", why, where, vhost, errorText(cause))
	return event.Outcome{Verdict: verdict, Code: replyCode(cause), Reason: reason}
}

// answerOutcome returns the outcome of an event that RabbitMQ has answered with an ack or a nack.
func answerOutcome(dest destination, isAcked, isReturned bool) event.Outcome {
	switch {
	case !isAcked:
		return event.Outcome{Verdict: event.Nacked, Reason: fmt.Sprintf("RabbitMQ did not accept it (basic.nack): a queue bound to %s is full, "+
			"has no leader, or has failed; no attempt is spent, and it is sent again when the queue accepts messages", dest)}
	case !isReturned:
		return event.Outcome{Verdict: event.Acked}
	case dest.exchange == "":
		return event.Outcome{Verdict: event.Returned, Code: amqp.NoRoute, Reason: fmt.Sprintf("there is no queue %q (312 NO_ROUTE)", dest.routingKey)}
	}
	return event.Outcome{Verdict: event.Returned, Code: amqp.NoRoute, Reason: fmt.Sprintf("no queue is bound to %s (312 NO_ROUTE)", dest)}
}

// unknownOutcome returns the outcome of an event that was sent but not confirmed. cause is the reason why no confirm came.
func unknownOutcome(cause error) event.Outcome {
	return event.Outcome{Verdict: event.Unknown, Reason: "sent, but no confirm came: " + errorText(cause)}
}
