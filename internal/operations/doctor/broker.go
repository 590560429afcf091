package doctor

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/publisher"
)

// ExamineBroker checks the connection to RabbitMQ, the configured exchange, and whether RabbitMQ confirms messages.
func ExamineBroker(ctx context.Context, opts publisher.Options) []setup.Finding {
	ctx, cancel := context.WithTimeout(ctx, 2*checkTimeout)
	defer cancel()
	var f findings
	result, err := publisher.Check(ctx, opts)
	if err != nil {
		f.fail(BrokerCheck, err.Error(), advise("check --amqp-url (AMQP_URL), and that the broker runs"))
		return f
	}
	f.ok(BrokerCheck, "version %s at %s", result.Version, result.URL)
	switch {
	case result.ExchangeError != nil:
		f.fail("exchange", result.ExchangeError.Error(), setup.Remedy{})
	case result.ExchangeMissing:
		f.warn("exchange", opts.Exchange+" does not exist yet", advise("the relay declares it when it starts; bind queues to it then"))
	case opts.Exchange == "":
		f.ok("exchange", "AMQP's default exchange")
	default:
		f.ok("exchange", "%s exists, and may be published to", opts.Exchange)
	}
	if result.ConfirmError != nil {
		f.fail("confirms", result.ConfirmError.Error(), advise("RabbitMQ should return and confirm a test message that it can't route; the test needs "+
			"write permission for amq.default"))
	} else {
		f.ok("confirms", "RabbitMQ returned and confirmed an unroutable test message after %s", result.ConfirmTime.Round(10*time.Microsecond))
	}
	return f
}
