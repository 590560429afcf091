// Package tracing creates a span for each attempt to publish an event, and sends the spans to an OpenTelemetry collector (OTLP over HTTP,
// https://opentelemetry.io/docs/specs/otlp/).
//
// A span is created only if the event's headers contain a traceparent, which means that the producer's transaction was traced. The span
// lasts from the claim to the confirm. It is a child of the producer's span, and also has a link to it. Its attributes follow
// OpenTelemetry's conventions for messaging (https://opentelemetry.io/docs/specs/semconv/messaging/rabbitmq/). Consumers continue the
// producer's trace even if this package is not used, because the relay always sends the event's headers traceparent and tracestate.
//
// Events never wait for the collector. Spans are queued in memory, and dropped if the queue is full because the collector is slow or down.
package tracing

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox-relay/outbox-relay/event"
)

// Options configure a Tracer. You can also set the environment variables of the OpenTelemetry SDK, such as OTEL_EXPORTER_OTLP_HEADERS,
// OTEL_RESOURCE_ATTRIBUTES and OTEL_TRACES_SAMPLER.
type Options struct {
	Endpoint          string // the collector's URL, such as http://localhost:4318; spans are sent to its path /v1/traces
	Instance, Version string // the name and version of this relay
	Logger            *slog.Logger
}

// Tracer creates spans. One goroutine sends them until Close is called.
type Tracer struct {
	provider *sdktrace.TracerProvider
	tracer   trace.Tracer
}

// closeTimeout is the maximum time for sending the last spans when the relay stops.
const closeTimeout = 2 * time.Second

// maxParsedSize is the maximum size in bytes of the headers and properties of an event that gets a span. Parsing JSON can take twenty
// times its size in memory. The limit is RabbitMQ's default frame_max, so larger events can't be sent anyway.
const maxParsedSize = 128 << 10

// New starts a Tracer without waiting for the collector. It also makes OpenTelemetry's Go library use the Logger, in the whole process.
func New(ctx context.Context, o Options) (*Tracer, error) {
	otel.SetLogger(logr.FromSlogHandler(o.Logger.Handler()))
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { o.Logger.Warn("OpenTelemetry reports an error", "error", err) }))
	processResource, err := resource.New(ctx,
		resource.WithTelemetrySDK(),
		resource.WithAttributes(
			semconv.ServiceName("outbox-relay"), semconv.ServiceVersion(o.Version), semconv.ServiceInstanceID(o.Instance)),
		resource.WithFromEnv(), // the last option, so that the environment takes precedence
	)
	if err != nil {
		return nil, fmt.Errorf("describing this process for traces (OTEL_RESOURCE_ATTRIBUTES): %w", err)
	}
	exporter, err := otlptracehttp.New(ctx, otlptracehttp.WithEndpointURL(strings.TrimSuffix(o.Endpoint, "/")+"/v1/traces"))
	if err != nil {
		return nil, fmt.Errorf("preparing to send traces (OTEL_EXPORTER_OTLP_*): %w", err)
	}
	provider := sdktrace.NewTracerProvider(
		sdktrace.WithResource(processResource),
		sdktrace.WithBatcher(&loggingExporter{SpanExporter: exporter, log: o.Logger}),
	)
	return &Tracer{
		provider: provider,
		tracer:   provider.Tracer("github.com/outbox-relay/outbox-relay", trace.WithSchemaURL(semconv.SchemaURL)),
	}, nil
}

// Close sends the remaining spans, but gives up after closeTimeout.
func (t *Tracer) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	_ = t.provider.Shutdown(ctx) // loggingExporter has logged the error
}

// RecordAttempt creates the span of an attempt to publish an event, and returns the id of the trace. It creates no span and returns "" if
// the event has no traceparent, if the producer did not sample the trace, if the event was not sent, or if its headers and properties
// exceed maxParsedSize. Any goroutine may call it.
func (t *Tracer) RecordAttempt(a event.Attempt) (traceID string) {
	if len(a.Event.Headers)+len(a.Event.Properties) > maxParsedSize {
		return ""
	}
	parent := producerSpanContext(a.Event.Headers)
	if !parent.IsValid() || a.Outcome.Verdict == event.Unsent {
		return ""
	}
	exchange, routingKey := cmp.Or(a.Exchange, "amq.default"), a.RoutingKey
	_, span := t.tracer.Start(trace.ContextWithRemoteSpanContext(context.Background(), parent), "publish "+exchange,
		trace.WithSpanKind(trace.SpanKindProducer),
		trace.WithLinks(trace.Link{SpanContext: parent}),
		trace.WithTimestamp(a.Event.ClaimedAt),
	)
	if !span.IsRecording() {
		return ""
	}
	span.SetAttributes(spanAttributes(a, exchange, routingKey)...)
	if a.Status != event.Published {
		span.SetAttributes(semconv.ErrorTypeKey.String(a.Outcome.Verdict.String()))
		span.SetStatus(codes.Error, a.Outcome.Reason)
	}
	span.End(trace.WithTimestamp(a.EndedAt))
	return span.SpanContext().TraceID().String()
}

// spanAttributes returns the attributes of an attempt's span.
func spanAttributes(a event.Attempt, exchange, routingKey string) []attribute.KeyValue {
	destination := exchange
	if routingKey != "" {
		destination += ":" + routingKey
	}
	properties, _ := a.Event.MessageProperties() // an error is in the attempt's outcome
	return []attribute.KeyValue{
		semconv.MessagingSystemRabbitMQ,
		semconv.MessagingOperationTypeSend,
		semconv.MessagingOperationName("publish"),
		semconv.MessagingDestinationName(destination),
		semconv.MessagingRabbitMQDestinationRoutingKey(routingKey),
		semconv.MessagingMessageID(a.Event.ID.String()),
		semconv.MessagingMessageConversationID(properties.CorrelationID),
		semconv.MessagingMessageBodySize(len(a.Event.Payload)),
		attribute.String("outbox.event_type", a.Event.Type),
		attribute.String("outbox.aggregate_type", a.Event.AggregateType),
		attribute.Int("outbox.attempt", a.Event.Attempt),
		attribute.String("outbox.status", string(a.Status)),
		attribute.String("outbox.wake", a.PollReason),
		attribute.Float64("outbox.lag_seconds", a.Event.LagAt(a.EndedAt).Seconds()),
	}
}
