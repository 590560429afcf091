package relay_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/relay"
)

func TestRelayWithAnotherVhostIsLoggedUntilItStops(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	var log stacktest.Buffer
	first, second := s.config(t), s.config(t)
	first.Logger = slog.New(slog.NewTextHandler(&log, nil))
	second.AMQPURLs = []string{stacktest.NewVhost(t)}
	stopSecond := start(t, must(relay.New(second)))
	start(t, must(relay.New(first)))
	stacktest.Eventually(t, "the relay warns", func() bool { return strings.Contains(log.String(), "send events to different places") })
	stopSecond()
	stacktest.Eventually(t, "the warning ends", func() bool { return strings.Contains(log.String(), "send events to the same place again") })
}
