package main

import (
	"context"
	"errors"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

// distantRoundTrip is the time that the proxies of distant add to each round trip.
const distantRoundTrip = 10 * time.Millisecond

// distant is an outbox-relay that is far from both servers. Writers and consumers are near them.
type distant struct{ outbox }

func (distant) start(ctx context.Context, sb *sandbox) (running, error) {
	proxied := *sb
	var all runningParts
	for _, serverURL := range []*string{&proxied.databaseURL, &proxied.amqpURL} {
		proxyURL, stopProxy, err := stack.StartDelayingProxy(*serverURL, distantRoundTrip)
		if err != nil {
			return nil, errors.Join(err, all.stop())
		}
		*serverURL, all = proxyURL, append(all, stopFunc(stopProxy))
	}
	relay, err := outbox{kill: true}.start(ctx, &proxied)
	if err != nil {
		return nil, errors.Join(err, all.stop())
	}
	return append(runningParts{relay}, all...), nil
}

// runningParts are stopped one after another.
type runningParts []running

func (parts runningParts) stop() (err error) {
	for _, part := range parts {
		err = errors.Join(err, part.stop())
	}
	return err
}

// stopFunc is a part that a function stops.
type stopFunc func()

func (stop stopFunc) stop() error { stop(); return nil }
