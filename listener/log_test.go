package listener

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOutageIsToldOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		l := New(Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
		l.logConnected()
		for range 600 {
			l.logFailed(errors.New("refused"))
			l.logFailed(errors.New("wrong password"))
			time.Sleep(time.Second)
		}
		l.logConnected()
		for message, times := range map[string]int{
			`msg="listener is connected"`: 1, `msg="listener is down: events are found by polling"`: 1,
			`msg="listener is still down"`: 10, `msg="listener is back" down_for=10m0s`: 1,
			`error="wrong password" down_for=0s`: 1,
		} {
			if n := strings.Count(log.String(), message); n != times {
				t.Errorf("%s: %d times, want %d, in\n%s", message, n, times, log.String())
			}
		}
	})
}
