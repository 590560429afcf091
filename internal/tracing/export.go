package tracing

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"

	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox-relay/outbox-relay/internal/throttle"
)

// maxTracestateSize is the size in bytes above which a span leaves out the producer's tracestate, because thousands of spans may wait in
// memory for the collector. It is the size that https://www.w3.org/TR/trace-context/#tracestate-limits asks everybody to support. The
// message has the header in any case.
const maxTracestateSize = 512

// producerSpanContext returns the ids of the producer's trace and span, which it reads from the event's headers traceparent and tracestate
// (https://www.w3.org/TR/trace-context/). If these headers are missing or wrong, the result's method IsValid returns false.
func producerSpanContext(headers []byte) trace.SpanContext {
	if !bytes.Contains(headers, []byte("traceparent")) {
		return trace.SpanContext{}
	}
	var h struct {
		Traceparent string `json:"traceparent"`
		Tracestate  string `json:"tracestate"`
	}
	if err := json.Unmarshal(headers, &h); err != nil {
		return trace.SpanContext{} // traceparent or tracestate is not a string
	}
	if len(h.Tracestate) > maxTracestateSize {
		h.Tracestate = ""
	}
	carrier := propagation.MapCarrier{"traceparent": h.Traceparent, "tracestate": h.Tracestate}
	return trace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.Background(), carrier))
}

// loggingExporter sends spans to the collector. It logs when the collector stops accepting spans, and when it accepts them again.
type loggingExporter struct {
	sdktrace.SpanExporter
	log       *slog.Logger
	outage    throttle.Throttle
	lostSpans int // number of spans that were lost during the present outage of the collector; 0 if there is none
}

// ExportSpans sends spans to the collector. It needs no lock, because the SDK never calls it concurrently.
func (e *loggingExporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	err := e.SpanExporter.ExportSpans(ctx, spans)
	switch {
	case err != nil:
		if e.outage.AllowError(err) {
			e.log.Warn("the collector does not accept traces, retrying", "error", err)
		}
		e.lostSpans += len(spans)
	case e.lostSpans > 0:
		e.log.Info("the collector accepts traces again", "spans_lost", e.lostSpans)
		e.lostSpans = 0
		e.outage.Reset()
	}
	return nil // the error was logged above, so the SDK must not report it again
}
