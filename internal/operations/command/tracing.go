package command

import (
	"context"
	"log/slog"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/tracing"
)

// newTracer returns the function trace, which records a span for an attempt to publish an event. trace is nil if tracing is off. The caller
// calls closeTracer when the relay has stopped.
func (c *RunCommand) newTracer(ctx context.Context, instance string, log *slog.Logger) (
	trace func(event.Attempt) (traceID string), closeTracer func(), err error,
) {
	if c.OTLPEndpoint == "" {
		return nil, func() {}, nil
	}
	tracer, err := tracing.New(ctx, tracing.Options{
		Endpoint: c.OTLPEndpoint, Instance: instance, Version: ThisBuild().Version, Logger: log,
	})
	if err != nil {
		return nil, nil, err
	}
	return tracer.RecordAttempt, tracer.Close, nil
}
