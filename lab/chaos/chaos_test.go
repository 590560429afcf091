package main

import (
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestMain(m *testing.M) { stacktest.VerifyTestMain(m) }

func TestChaos(t *testing.T) {
	o := options{seed: 2456, duration: 55 * time.Second, relays: 4, outboxes: 3, out: t.Output(), verbose: true}
	if err := run(t.Context(), t.Context(), o); err != nil {
		t.Fatal(err)
	}
}
