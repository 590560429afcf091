package dispatch

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// Two stages of the relay fail for ten minutes. One of them succeeds now and then.
func TestOutageIsLoggedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		o := databaseOutage{log: slog.New(slog.NewTextHandler(&log, nil))}
		for range 600 {
			o.recordFailure("claiming", errors.New("refused"))
			o.recordFailure("marking", errors.New("refused"))
			o.recordSuccess("marking")
			time.Sleep(time.Second)
		}
		if o.err() == nil {
			t.Error("no error while the outage lasts")
		}
		o.recordSuccess("claiming")
		o.recordSuccess("claiming")
		if o.err() != nil {
			t.Error(o.err())
		}
		for message, times := range map[string]int{
			`msg="waiting for the database"`: 1, `msg="still waiting for the database"`: 9, `msg="database works again" down_for=10m0s`: 1,
		} {
			if n := strings.Count(log.String(), message); n != times {
				t.Errorf("%s: %d times, want %d, in\n%s", message, n, times, log.String())
			}
		}
	})
}

// Marks and renewals fail. The outages end at different times between two regular renewals.
func TestReadyWithinASecondAfterAnOutage(t *testing.T) {
	for length := 31 * time.Second; length < 3*time.Minute; length += 11 * time.Second {
		synctest.Test(t, func(t *testing.T) {
			f := &fakes{ready: opened(), verdict: event.Acked, pending: make([]event.Event, 5), markErr: errors.New("refused")}
			r := New(Options{
				ScanInterval: time.Second, BatchSize: 10, Lease: time.Minute, Policy: policy, MaxInFlight: 40, MaxInFlightBytes: 1 << 20,
				Logger: slog.New(slog.DiscardHandler), Metrics: newTestMetrics(),
			}, f.table(), f, nil)
			ctx, cancel := context.WithCancel(t.Context())
			go r.Run(ctx)
			time.Sleep(length)
			if r.DatabaseError() == nil {
				t.Error("ready during the outage")
			}
			f.locked(func() { f.markErr = nil })
			time.Sleep(time.Second)
			if err := r.DatabaseError(); err != nil {
				t.Errorf("not ready a second after an outage of %s: %v", length, err)
			}
			cancel()
			synctest.Wait()
		})
	}
}
