package publisher

import (
	"errors"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/chans"
)

// firstProbeDelay is the time from connecting until the first probe.
const firstProbeDelay = time.Second

// probe regularly asks RabbitMQ whether it would accept an event for the configured exchange, until the session ends. No queue gets a message.
//
// A connection that publishes nothing learns neither that its user has lost a permission, nor that RabbitMQ has an alarm. So a standby would
// look healthy until it has to take over. During an alarm the probe makes RabbitMQ block the connection, and waits for the alarm's end.
//
// A refusal is only reported, and does not end the session, because events may name other exchanges.
func (p *Publisher) probe(s *session) {
	for wait := min(firstProbeDelay, p.opts.ProbeInterval); chans.Sleep(s.ctx, wait, nil); wait = p.opts.ProbeInterval {
		if s.hasEventsInFlight() && p.Node().Refusal == "" { // RabbitMQ's answers to these events show a refusal or an alarm, too
			continue
		}
		if !p.handleProbeResult(s, s.request(p.opts.checkWritePermission)) {
			return
		}
	}
}

// handleProbeResult acts on RabbitMQ's answer to a probe, and reports whether the probes of the session go on.
func (p *Publisher) handleProbeResult(s *session, err error) bool {
	switch {
	case isLoginRefused(err, destination{exchange: p.opts.Exchange}): // the next connection reads the token again
		s.abort(explainRefusedLogin(err))
		return false
	case isTopicDenied(err): // the user may publish with other routing keys, and RabbitMQ would log an error for each further probe
		p.setRefusal(nil)
		return false
	case replyCode(err) == amqp.NotFound && p.opts.ExchangeType != "":
		p.setRefusal(errors.New("the exchange was deleted, and its bindings with it; declare it again, and bind the queues"))
	case isExchangeDenied(err):
		p.setRefusal(p.opts.explainExchangeError(err, s.endpoint.uri.Vhost))
	case err == nil:
		p.setRefusal(nil)
	}
	return true
}

// setRefusal records the result of a probe, and logs it if it has changed.
func (p *Publisher) setRefusal(err error) {
	refusal := ""
	if err != nil {
		refusal = err.Error()
	}
	p.mu.Lock()
	hasChanged := refusal != p.node.Refusal
	p.node.Refusal = refusal
	p.mu.Unlock()
	if hasChanged && err != nil {
		p.opts.Logger.Warn("RabbitMQ would refuse events for the exchange", "exchange", p.opts.Exchange, "error", err)
	} else if hasChanged {
		p.opts.Logger.Info("RabbitMQ accepts events for the exchange again", "exchange", p.opts.Exchange)
	}
}

func (s *session) hasEventsInFlight() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.inFlight) > 0
}
