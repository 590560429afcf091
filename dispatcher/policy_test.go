package dispatcher

import (
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestStatusAfterEachOutcome(t *testing.T) {
	first, last := event.Event{Attempt: 1}, event.Event{Attempt: 3}
	for _, c := range []struct {
		verdict    event.Verdict
		unroutable UnroutablePolicy
		event      event.Event
		want       event.Status
	}{
		{event.Acked, RetryUnroutable, last, event.Published},
		{event.Unsent, RetryUnroutable, last, event.Pending},
		{event.Unknown, RetryUnroutable, last, event.Pending},
		{event.Nacked, DeadUnroutable, last, event.Pending},
		{event.ClosedChannel, DeadUnroutable, first, event.Failed},
		{event.ClosedChannel, AcceptUnroutable, last, event.Dead},
		{event.Unsendable, RetryUnroutable, first, event.Dead},
		{event.Returned, RetryUnroutable, first, event.Failed},
		{event.Returned, RetryUnroutable, last, event.Dead},
		{event.Returned, DeadUnroutable, first, event.Dead},
		{event.Returned, AcceptUnroutable, first, event.Published},
		{event.Returned, DeadUnroutable, event.Event{Attempt: 1, Mandatory: new(false)}, event.Published},
		{event.Returned, AcceptUnroutable, event.Event{Attempt: 1, Mandatory: new(true)}, event.Failed},
		{event.Returned, AcceptUnroutable, event.Event{Attempt: 1, Mandatory: new(false), Queue: new("billing")}, event.Failed},
	} {
		if got := (Policy{MaxAttempts: 3, Unroutable: c.unroutable}).status(&c.event, event.Outcome{Verdict: c.verdict}); got != c.want {
			t.Errorf("%s with --unroutable=%s: %s, want %s for %+v", c.verdict, c.unroutable, got, c.want, c.event)
		}
	}
}

func TestBackoffDoublesToItsMaximum(t *testing.T) {
	for _, test := range []struct {
		attempt   int
		base, max time.Duration
		want      time.Duration
	}{
		{1, time.Second, time.Hour, time.Second},
		{2, time.Second, time.Hour, 2 * time.Second},
		{11, time.Second, time.Hour, 1024 * time.Second},
		{12, time.Second, time.Hour, 1024 * time.Second},
		{1000, time.Second, time.Hour, 1024 * time.Second},
		{11, time.Second, 17 * time.Minute, 17 * time.Minute},
		{3, time.Minute, 2 * time.Minute, 2 * time.Minute},
		{1, time.Nanosecond, time.Hour, time.Nanosecond},
		{11, 24 * time.Hour, 24 * time.Hour, 24 * time.Hour},
	} {
		p := Policy{BackoffBase: test.base, BackoffMax: test.max}
		var least, most time.Duration = test.want, 0
		for range 2000 {
			d := p.backoff(test.attempt)
			least, most = min(least, d), max(most, d)
		}
		if most > test.want || least < test.want*3/4 || test.want > time.Second && most-least < test.want/8 {
			t.Errorf("attempt %d of %s up to %s: between %s and %s, want %s less a quarter at most", test.attempt, test.base, test.max,
				least, most, test.want)
		}
	}
}
