package tracing_test

import (
	"bytes"
	"encoding/hex"
	"log/slog"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"go.uber.org/goleak"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/internal/tracing"
	"github.com/outbox-relay/outbox-relay/internal/tracing/tracingtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	traceID     = "4bf92f3577b34da6a3ce929d0e0e4736"
	spanID      = "00f067aa0ba902b7"
	traceparent = "00-" + traceID + "-" + spanID
)

// start returns a tracer of events that all go to the exchange "outbox" with the routing key "key".
func start(t testing.TB, url string, logs *bytes.Buffer) *tracing.Tracer {
	t.Helper()
	tracer, err := tracing.New(t.Context(), tracing.Options{
		Endpoint: url, Instance: "host/1", Version: "v1",
		Logger: slog.New(slog.NewTextHandler(logs, nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	return tracer
}

// closeTracer closes the tracer, which sends the spans. On a busy machine Close may give up after two seconds, but the SDK continues to
// send them. Only in this case closeTracer waits for the n spans. Otherwise Close must have sent them.
func closeTracer(t *testing.T, tracer *tracing.Tracer, collector *tracingtest.Collector, n int) {
	t.Helper()
	began := time.Now()
	tracer.Close()
	if time.Since(began) > time.Second {
		stacktest.Eventually(t, "the spans arrive", func() bool { return len(collector.Spans()) >= n })
	}
}

// attempt returns an attempt that took a second, a minute after the event's creation.
func attempt(headers string, verdict event.Verdict, status event.Status) event.Attempt {
	claimed := time.Now()
	return event.Attempt{
		Event: &event.Event{
			ID: uuid.New(), AggregateType: "order", AggregateID: "42", Type: "order.created", Payload: []byte(`{}`),
			Headers: []byte(headers), Attempt: 3, ClaimedAt: claimed, LagAtClaim: time.Minute,
		},
		Exchange: "outbox", RoutingKey: "key", PollReason: "notify", Status: status, EndedAt: claimed.Add(time.Second),
		Outcome: event.Outcome{Verdict: verdict, Reason: map[bool]string{false: "full queue"}[verdict == event.Acked]},
	}
}

func TestSpanOfAnAttempt(t *testing.T) {
	collector := tracingtest.New(t)
	tracer := start(t, collector.URL, new(bytes.Buffer))
	a := attempt(`{"tenant":7,"traceparent":"`+traceparent+`-01","tracestate":"vendor=1"}`, event.Acked, event.Published)
	if got := tracer.RecordAttempt(a); got != traceID {
		t.Errorf("trace id %q, want the producer's", got)
	}
	closeTracer(t, tracer, collector, 1)

	spans := collector.Spans()
	if len(spans) != 1 {
		t.Fatalf("%d spans, want 1", len(spans))
	}
	s := spans[0]
	text := hex.EncodeToString
	if text(s.TraceId) != traceID || text(s.ParentSpanId) != spanID || s.TraceState != "vendor=1" {
		t.Errorf("not a child of the producer's span: %v", s)
	}
	if len(s.Links) != 1 || text(s.Links[0].TraceId) != traceID || text(s.Links[0].SpanId) != spanID {
		t.Errorf("not linked to the producer's span: %v", s.Links)
	}
	if s.Kind.String() != "SPAN_KIND_PRODUCER" || s.Name != "publish outbox" || s.Status.GetCode() != 0 {
		t.Errorf("kind %s, name %q, status %v", s.Kind, s.Name, s.Status)
	}
	began, ended := a.Event.ClaimedAt.UnixNano(), a.EndedAt.UnixNano()
	if s.StartTimeUnixNano != uint64(began) || s.EndTimeUnixNano != uint64(ended) {
		t.Errorf("from %d to %d, want from claim %d to confirm %d", s.StartTimeUnixNano, s.EndTimeUnixNano, began, ended)
	}
	tracingtest.CheckAttributes(t, s.Attributes, map[string]any{
		"messaging.system":                           "rabbitmq",
		"messaging.operation.type":                   "send",
		"messaging.operation.name":                   "publish",
		"messaging.destination.name":                 "outbox:key",
		"messaging.rabbitmq.destination.routing_key": "key",
		"messaging.message.id":                       a.Event.ID.String(),
		"messaging.message.conversation_id":          "42",
		"messaging.message.body.size":                int64(2),
		"outbox.event_type":                          "order.created",
		"outbox.aggregate_type":                      "order",
		"outbox.attempt":                             int64(3),
		"outbox.status":                              "PUBLISHED",
		"outbox.wake":                                "notify",
		"outbox.lag_seconds":                         61.0,
	})
	tracingtest.CheckAttributes(t, collector.Resource(), map[string]any{
		"service.name": "outbox-relay", "service.version": "v1", "service.instance.id": "host/1",
	})
}

func TestSpanOfAFailure(t *testing.T) {
	collector := tracingtest.New(t)
	tracer := start(t, collector.URL, new(bytes.Buffer))
	tracer.RecordAttempt(attempt(`{"traceparent":"`+traceparent+`-01"}`, event.Nacked, event.Failed))
	tracer.RecordAttempt(attempt(`{"traceparent":"`+traceparent+`-01"}`, event.Returned, event.Published)) // --unroutable=accept
	closeTracer(t, tracer, collector, 2)
	spans := collector.Spans()
	if len(spans) != 2 {
		t.Fatalf("%d spans, want 2", len(spans))
	}
	if s := spans[0].Status; s.GetMessage() != "full queue" || s.GetCode().String() != "STATUS_CODE_ERROR" {
		t.Errorf("the status of a failure is %v", s)
	}
	tracingtest.CheckAttributes(t, spans[0].Attributes, map[string]any{"error.type": "nacked", "outbox.status": "FAILED"})
	if s := spans[1].Status; s.GetCode() != 0 {
		t.Errorf("the status of what counts as published is %v", s)
	}
}

func TestEventsWithoutASpan(t *testing.T) {
	collector := tracingtest.New(t)
	tracer := start(t, collector.URL, new(bytes.Buffer))
	defer tracer.Close()
	for name, a := range map[string]event.Attempt{
		"no headers":          attempt("", event.Acked, event.Published),
		"no traceparent":      attempt(`{"tenant":7}`, event.Acked, event.Published),
		"one in a value only": attempt(`{"about":"traceparent"}`, event.Acked, event.Published),
		"malformed":           attempt(`{"traceparent":"00-1"}`, event.Acked, event.Published),
		"no text":             attempt(`{"traceparent":{}}`, event.Acked, event.Published),
		"not sampled":         attempt(`{"traceparent":"`+traceparent+`-00"}`, event.Acked, event.Published),
		"not sent":            attempt(`{"traceparent":"`+traceparent+`-01"}`, event.Unsent, event.Pending),
	} {
		if id := tracer.RecordAttempt(a); id != "" {
			t.Errorf("%s: a span of trace %s", name, id)
		}
	}
	tracer.Close()
	if n := len(collector.Spans()); n > 0 {
		t.Errorf("%d spans were sent", n)
	}
}

func TestSpansGoWhereTheEnvironmentSays(t *testing.T) {
	t.Setenv("OTEL_SERVICE_NAME", "relay-of-the-shop")
	t.Setenv("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Bearer%20x")
	collector := tracingtest.New(t)
	tracer := start(t, collector.URL+"/", new(bytes.Buffer))
	tracer.RecordAttempt(attempt(`{"traceparent":"`+traceparent+`-01"}`, event.Acked, event.Published))
	closeTracer(t, tracer, collector, 1)
	tracingtest.CheckAttributes(t, collector.Resource(), map[string]any{"service.name": "relay-of-the-shop"})
	if got := collector.Header().Get("Authorization"); got != "Bearer x" {
		t.Errorf("Authorization: %q", got)
	}
}

// The log has one line when the collector begins to refuse spans, and one when it accepts them again.
func TestCollectorThatRefuses(t *testing.T) {
	collector := tracingtest.New(t)
	var logs bytes.Buffer
	tracer := start(t, collector.URL, &logs)
	send := func() {
		tracer.RecordAttempt(attempt(`{"traceparent":"`+traceparent+`-01"}`, event.Acked, event.Published))
		if err := tracer.Flush(t.Context()); err != nil {
			t.Error(err)
		}
	}
	collector.SetStatus(http.StatusForbidden)
	send()
	send()
	collector.SetStatus(http.StatusOK)
	send()
	tracer.Close()
	if n := strings.Count(logs.String(), "does not accept traces"); n != 1 {
		t.Errorf("logged %d times that the collector refuses, want once:\n%s", n, &logs)
	}
	if !strings.Contains(logs.String(), "spans_lost=2") {
		t.Errorf("it is not logged that the collector accepts traces again, and how many were lost:\n%s", &logs)
	}
}

// Large headers and properties are not parsed. The test measures the whole process, so it must not run in parallel with others.
func TestLargeEventsTakeNoMemory(t *testing.T) {
	tracer := start(t, tracingtest.New(t).URL, new(bytes.Buffer))
	defer tracer.Close()
	const size = 3 << 20
	withProperties := attempt(`{"traceparent":"`+traceparent+`-01"}`, event.Unsendable, event.Dead)
	withProperties.Event.Properties = []byte(`{"type":[` + strings.Repeat("{},", size/3) + `{}]}`)
	withTracestate := attempt(`{"traceparent":"`+traceparent+`-01","tracestate":"a=1`+strings.Repeat(",", size)+`"}`, event.Unsendable, event.Dead)
	for name, a := range map[string]event.Attempt{"properties": withProperties, "tracestate": withTracestate} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		tracer.RecordAttempt(a)
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > size/2 {
			t.Errorf("%s: %d bytes were allocated", name, allocated)
		}
	}
}

// A parsed tracestate keeps its whole text in memory, even if most of it is padding, for as long as the span waits for the collector.
func TestSpanLeavesOutALongTracestate(t *testing.T) {
	collector := tracingtest.New(t)
	tracer := start(t, collector.URL, new(bytes.Buffer))
	tracestate := "vendor=1" + strings.Repeat(",", 60_000)
	tracer.RecordAttempt(attempt(`{"traceparent":"`+traceparent+`-01","tracestate":"`+tracestate+`"}`, event.Acked, event.Published))
	closeTracer(t, tracer, collector, 1)
	if spans := collector.Spans(); len(spans) != 1 || spans[0].TraceState != "" {
		t.Errorf("got %v, want one span without a tracestate", spans)
	}
}
