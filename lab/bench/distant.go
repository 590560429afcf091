package main

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

// distantRoundTrip is the time that the proxies of distant add to each round trip.
const distantRoundTrip = 10 * time.Millisecond

// distant is an outbox-relay that is far from both servers. Writers and consumers are near them.
type distant struct{ outbox }

func (d distant) start(_ context.Context, sb *sandbox) (_ running, err error) {
	proxied := *sb
	var stopDatabase, stopBroker func()
	if proxied.databaseURL, stopDatabase, err = stack.StartDelayingProxy(sb.databaseURL, distantRoundTrip); err != nil {
		return nil, err
	}
	if proxied.amqpURL, stopBroker, err = stack.StartDelayingProxy(sb.amqpURL, distantRoundTrip); err != nil {
		return nil, err
	}
	d.kill = true
	relay, err := d.run(&proxied)
	return stopFunc(func() error {
		defer stopDatabase()
		defer stopBroker()
		return relay.stop()
	}), err
}
