package admin

import (
	"math"
	"strings"
	"testing"
)

// Show returns the delay of an event before and after its claim, and the reason.
func TestDelay(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	published := func(wake, dueAgo, claimedAgo, publishedAgo string, more ...string) []string {
		ago := func(interval string) string { return "timestamptz '2026-01-02 12:00+00' - interval '" + interval + "'" }
		return append([]string{
			"wake", "'" + wake + "'", "created_at", ago(dueAgo), "available_at", ago(dueAgo),
			"claimed_at", ago(claimedAgo), "published_at", ago(publishedAgo),
		}, more...)
	}
	for name, test := range map[string]struct {
		event         []string
		before, after float64
		foundBy, why  string // parts of the texts; if why is empty, the event was on time
	}{
		"all went well":           {published("notify", "3 ms", "2 ms", "0"), 0.001, 0.002, "notification", ""},
		"long transaction":        {published("notify", "10 s", "2 ms", "0"), 9.998, 0.002, "notification", "transaction"},
		"trigger disabled":        {published("scan", "4.08 s", "10 ms", "0"), 4.07, 0.01, "scan", "no notification came"},
		"scan was a moment first": {published("scan", "8 ms", "7 ms", "0"), 0.001, 0.007, "scan", ""},
		"no relay ran":            {published("start", "1 hour", "1 s", "900 ms"), 3599, 0.1, "started", "no relay was running"},
		"database was away":       {published("reconnect", "1 min", "0", "0"), 60, 0, "reconnected", "was away"},
		"backlog":                 {published("backlog", "1 min", "0", "0"), 60, 0, "more events", "many events"},
		"backfill without bulk":   {published("backlog", "1 min", "0", "0"), 60, 0, "more events", "bulk = true"},
		"bulk":                    {published("bulk", "1 min", "0", "0", "bulk", "true"), 60, 0, "capacity", "it is bulk"},
		"paused":                  {published("bulk", "1 min", "0", "0"), 60, 0, "capacity", "outbox was paused"},
		"slow confirm":            {published("notify", "5.001 s", "5 s", "0"), 0.001, 5, "notification", "RabbitMQ took long"},
		"failed attempts": {
			published("due", "1 min", "1 ms", "0", "timeline", `'[{"n": 1, "outcome": "returned"}]'`), 59.999, 0.001, "due", "earlier attempts failed",
		},
		"waited for its key": {
			published("due", "1 min", "1 ms", "0", "ordering_key", "'k'", "held_at", "now()"), 59.999, 0.001, "due", "earlier event with the same ordering key",
		},
		"the producer's clock was ahead": {
			published("scan", "4.1 s", "10 ms", "0", "due_at", "timestamptz '2026-01-02 12:00+00' - interval '4 s'"),
			3.99, 0.01, "scan", "no notification came",
		},
		"scheduled": {published("due", "1 hour", "1 ms", "0", "due_at", "timestamptz '2026-01-02 12:00+00' - interval '2 ms'"), 0.001, 0.001, "due", ""},
	} {
		d, err := b.Show(t.Context(), b.event("PUBLISHED", test.event...), MaxServedPayload)
		if err != nil {
			t.Fatal(err)
		}
		got := d.Delay
		if got == nil {
			t.Errorf("%s: no delay", name)
			continue
		}
		near := func(a, b float64) bool { return math.Abs(a-b) < 1e-6 }
		if !near(got.BeforeClaim, test.before) || !near(got.AfterClaim, test.after) || !near(got.Seconds, test.before+test.after) ||
			!strings.Contains(got.FoundBy, test.foundBy) || !strings.Contains(got.Cause, test.why) || (got.Cause == "") != (test.why == "") {
			t.Errorf("%s: %+v", name, got)
		}
	}
	if d, err := b.Show(t.Context(), b.event("PENDING"), MaxServedPayload); err != nil || d.Delay != nil {
		t.Errorf("PENDING: %+v, %v", d.Delay, err)
	}
}

// After a redelivery the event still has the time when it was first published, and its delay counts from the redelivery.
func TestRedeliveredEventKeepsWhenItWasFirstPublished(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.event("PUBLISHED", "created_at", "now() - interval '2 days'", "published_at", "timestamptz '2026-01-02 12:00+00'")
	for range 2 {
		b.exec("select redeliver(array[$1::uuid], 'again')", id.String())
		d, err := b.Show(t.Context(), id, MaxServedPayload)
		if err != nil {
			t.Fatal(err)
		}
		if d.PublishedAt != nil || d.FirstPublished == nil || d.FirstPublished.Format("2006-01-02 15:04") != "2026-01-02 12:00" || d.DueAt == nil ||
			d.Now.Sub(*d.DueAt).Hours() > 1 {
			t.Errorf("%+v", d)
		}
		b.exec("update events set status = 'PUBLISHED', published_at = now()")
	}
}
