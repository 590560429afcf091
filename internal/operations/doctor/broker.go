package doctor

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/publisher"
)

// checkBroker checks the connection to RabbitMQ, the configured exchange, and whether RabbitMQ confirms messages.
func (c *checker) checkBroker(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*checkTimeout)
	defer cancel()
	result, err := publisher.Check(ctx, c.opts.Broker)
	if err != nil {
		c.addError("RabbitMQ", err, "check --amqp-url (AMQP_URL), and that the broker runs")
		return
	}
	c.addOK("RabbitMQ", "version %s at %s", result.Version, result.URL)
	exchange := c.opts.Broker.Exchange
	switch {
	case result.ExchangeError != nil:
		c.addError("exchange", result.ExchangeError, "")
	case result.ExchangeMissing:
		c.add("exchange", setup.Warning, exchange+" does not exist yet", "the relay declares it when it starts; bind queues to it then")
	case exchange == "":
		c.addOK("exchange", "AMQP's default exchange")
	default:
		c.addOK("exchange", "%s exists, and may be published to", exchange)
	}
	if result.ConfirmError != nil {
		c.addError("confirms", result.ConfirmError, "RabbitMQ should return and confirm a test message that it can't route; the test needs "+
			"write permission for amq.default")
		return
	}
	c.addOK("confirms", "RabbitMQ returned and confirmed an unroutable test message after %s", result.ConfirmTime.Round(10*time.Microsecond))
}
