package dispatch

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// Many events with the same cause have one line, with one of them as the example.
func TestEventsWithTheSameCauseShareALogLine(t *testing.T) {
	for _, test := range []struct {
		reason        Reason
		before, after time.Duration
		verdict       event.Verdict
		want          []string // parts of the only line; nil if there is no line
	}{
		{ReasonScan, 4 * time.Second, 10 * time.Millisecond, event.Acked, []string{"events were late\" events=10", "before_claim=4s after_claim=10ms", "wake=scan"}},
		{ReasonBacklog, 4 * time.Second, time.Millisecond, event.Acked, []string{"events were late", "behind a backlog", "bulk = true"}},
		{ReasonBulk, time.Minute, time.Millisecond, event.Acked, nil},
		{ReasonNotify, time.Millisecond, 3 * time.Second, event.Acked, []string{"events were late", "before_claim=1ms after_claim=3s"}},
		{ReasonNotify, time.Minute, 10 * time.Millisecond, event.Acked, nil}, // does not count as late, because its transaction was open
		{ReasonScan, 10 * time.Millisecond, 10 * time.Millisecond, event.Acked, nil},
		{ReasonNotify, time.Millisecond, time.Millisecond, event.Returned, []string{"event failed, will be retried", "outcome=returned"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var log bytes.Buffer
			r := New(Options{Policy: policy, Logger: slog.New(slog.NewTextHandler(&log, nil)), Metrics: newTestMetrics()}, Table{}, nil, nil)
			for range 30 {
				b := &batch{claim: scanner.Claim{Events: make([]event.Event, 10)}, reason: test.reason, confirmedAt: time.Now(), outcomes: make([]event.Outcome, 10)}
				var marks []event.Mark
				for i := range b.claim.Events {
					b.claim.Events[i] = event.Event{ID: uuid.New(), LagAtClaim: test.before, ClaimedAt: b.confirmedAt.Add(-test.after)}
					b.outcomes[i].Verdict = test.verdict
					marks = append(marks, policy.mark(b.claim.ID, &b.claim.Events[i], b.outcomes[i]))
				}
				r.recordMarked([]*batch{b}, marks, 0)
			}
			got := log.String()
			if n := strings.Count(got, "\n"); n != min(len(test.want), 1) {
				t.Errorf("%+v: %d lines\n%s", test, n, got)
			}
			for _, part := range test.want {
				if !strings.Contains(got, part) {
					t.Errorf("%q is not in %s", part, got)
				}
			}
			r.eventLog.FlushAll()
			if all := log.String(); len(test.want) > 0 && !strings.Contains(all[len(got):], "events=290") {
				t.Errorf("the others are not counted: %s", all[len(got):])
			}
		})
	}
}
