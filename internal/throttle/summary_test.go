package throttle

import (
	"bytes"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// Many events with the same cause have one line at once, and then one line a minute with their number.
func TestSummaryCountsEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		r := Summary{Logger: slog.New(slog.NewTextHandler(&log, nil))}
		for second := range 150 {
			for event := range 10 {
				r.CountEvents(slog.LevelWarn, "failed", Cause{Detail: "no queue"}, 1, "event_id", 10*second+event)
			}
			r.Flush()
			time.Sleep(time.Second)
		}
		r.CountEvents(slog.LevelWarn, "failed", Cause{Detail: "too large"}, 1, "event_id", "another")
		r.Flush()
		for range 60 {
			time.Sleep(time.Minute)
			r.Flush()
		}
		var lines []string
		for line := range strings.Lines(log.String()) {
			_, line, _ = strings.Cut(strings.TrimSpace(line), "msg=")
			lines = append(lines, line)
		}
		want := []string{
			"failed events=10 event_id=9", "failed events=600 event_id=609", "failed events=600 event_id=1209",
			"failed events=1 event_id=another", "failed events=290 event_id=1499 ago=1m1s", // the latest of them was a minute ago
		}
		if !slices.Equal(lines, want) {
			t.Errorf("got  %q\nwant %q", lines, want)
		}
		if len(r.causes) != 0 {
			t.Errorf("%d causes are left", len(r.causes))
		}
	})
}

func TestSummaryRemembersFewCauses(t *testing.T) {
	r := Summary{Logger: slog.New(slog.DiscardHandler)}
	for i := range 120_000 {
		eventType := strconv.Itoa(i)
		r.CountEvents(slog.LevelWarn, "rejected", Cause{Detail: eventType, Subject: eventType}, 1)
	}
	if len(r.causes) > maxCauses+1 { // the extra entry counts the causes beyond the limit
		t.Errorf("%d causes are remembered", len(r.causes))
	}
}

func TestSummaryLogsAProblemOnlyWhileItLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		r := Summary{Logger: slog.New(slog.NewTextHandler(&log, nil))}
		fail := func() { r.CountEvents(slog.LevelWarn, "fails", Cause{Subject: "orders"}, 1); r.Flush() }
		expect := func(when string, want ...string) {
			t.Helper()
			var lines []string
			for line := range strings.Lines(log.String()) {
				_, line, _ = strings.Cut(strings.TrimSpace(line), "msg=")
				lines = append(lines, line)
			}
			if log.Reset(); !slices.Equal(lines, want) {
				t.Errorf("%s: got %q, want %q", when, lines, want)
			}
		}
		for range 90 {
			fail()
			r.Resolve("orders", "works")
			time.Sleep(time.Second)
		}
		expect("while it comes and goes", "fails events=1", "fails events=60")
		time.Sleep(time.Until(r.Flush()))
		r.Flush()
		expect("after the last failure", "works")

		fail()
		fail()
		r.Resolve("invoices", "works")
		time.Sleep(2 * time.Minute)
		r.FlushAll()
		expect("without a sign that it is over", "fails events=1")
	})
}
