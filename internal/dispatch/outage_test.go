package dispatch

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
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
