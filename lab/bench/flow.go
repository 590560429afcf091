package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// flow is a running system with a consumer of its messages.
type flow struct {
	sandbox  *sandbox
	running  running
	consumer *consumer
	awaited  int // number of events that await has waited for
}

// withFlow prepares and starts a system in a new sandbox, for events with numbers below n, and calls measure.
func (b *bench) withFlow(ctx context.Context, s system, n int, measure func(*flow) error) error {
	return b.withSandbox(ctx, classic, func(sb *sandbox) error {
		if err := s.prepare(ctx, sb); err != nil {
			return err
		}
		return sb.runFlow(ctx, s, n, measure)
	})
}

// runFlow starts a consumer and the system, for events with numbers below n. It then sends the event n, to make sure that everything is
// connected, and waits for a second, so that the system becomes idle. Then it calls measure, and stops both.
func (sb *sandbox) runFlow(ctx context.Context, s system, n int, measure func(*flow) error) (err error) {
	f := &flow{sandbox: sb}
	if f.consumer, err = sb.consume(sb.name, n+1); err != nil {
		return err
	}
	defer f.consumer.stop()
	if f.running, err = s.start(ctx, sb); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.running.stop()) }()
	if err = s.fill(ctx, sb, n, 1); err == nil {
		err = errors.Join(f.await(ctx, 1), kit.Sleep(ctx, time.Second))
	}
	if err != nil {
		return fmt.Errorf("%s did not send the first event: %w", s.name(), err)
	}
	return measure(f)
}

// await waits until n more events have arrived than the previous calls have waited for.
func (f *flow) await(ctx context.Context, n int) error {
	f.awaited += n
	return f.consumer.await(ctx, f.awaited)
}
