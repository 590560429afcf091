package tracing_test

import (
	"bytes"
	"testing"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/tracing/tracingtest"
)

func BenchmarkAttempt(b *testing.B) {
	for name, headers := range map[string]string{
		"sampled":        `{"traceparent":"` + traceparent + `-01"}`,
		"not sampled":    `{"traceparent":"` + traceparent + `-00"}`,
		"no traceparent": `{"tenant":7}`,
	} {
		b.Run(name, func(b *testing.B) {
			tracer := start(b, tracingtest.New(b).URL, new(bytes.Buffer))
			defer tracer.Close()
			a := attempt(headers, event.Acked, event.Published)
			b.ReportAllocs()
			for b.Loop() {
				tracer.RecordAttempt(a)
			}
		})
	}
}
