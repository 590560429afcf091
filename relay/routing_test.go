package relay_test

import (
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/relay"
)

// logBuffer is a log that a test can read while a relay writes it.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(line)
}

func (b *logBuffer) contains(text string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Contains(b.text.String(), text)
}

func TestRelayWithAnotherVhostIsLoggedUntilItStops(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	var log logBuffer
	first, second := s.config(t), s.config(t)
	first.Logger = slog.New(slog.NewTextHandler(&log, nil))
	second.AMQPURLs = []string{stacktest.NewVhost(t)}
	stopSecond := start(t, must(relay.New(second)))
	start(t, must(relay.New(first)))
	stacktest.Eventually(t, "the relay warns", func() bool { return log.contains("send events to different places") })
	stopSecond()
	stacktest.Eventually(t, "the warning ends", func() bool { return log.contains("send events to the same place again") })
}
