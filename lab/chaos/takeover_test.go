package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// A relay replaces the first owner of the outbox "a", whose process id is 7.
func TestWhichFaultsExplainATakeover(t *testing.T) {
	a, b := &outbox{name: "a"}, &outbox{name: "b"}
	at := time.Now()
	before := at.Add(-time.Minute)
	const line = `{"time":%q,"msg":"this relay owns the outbox","outbox":"a","previous_owner":%q}` + "\n"
	for _, test := range []struct {
		name        string
		previous    string
		fault       impact
		unexplained int
	}{
		{"its server", "host/7", impact{from: before, outboxes: []*outbox{a}}, 0},
		{"its owner", "host/7", impact{from: before, relayPIDs: []int{7}}, 0},
		{"an owner that stops", noOwner, impact{from: before, relayPIDs: []int{7}}, 0},
		{"just ended", "host/7", impact{from: before, recovered: at.Add(-time.Second), outboxes: []*outbox{a}}, 0},
		{"ended long ago", "host/7", impact{from: before, recovered: before, outboxes: []*outbox{a}}, 1},
		{"begins later", "host/7", impact{from: at.Add(time.Second), outboxes: []*outbox{a}}, 1},
		{"another server", "host/7", impact{from: before, outboxes: []*outbox{b}}, 1},
		{"a standby", "host/7", impact{from: before, relayPIDs: []int{8}}, 1},
		{"a pause, and the owner gives up", noOwner, impact{from: before}, 1},
	} {
		w := &harness{
			dir: t.TempDir(), timeline: io.Discard, outboxes: []*outbox{a, b}, impacts: []*impact{&test.fault}, stoppedAt: at.Add(time.Minute),
		}
		log := fmt.Sprintf(line, before.Add(-time.Minute).Format(time.RFC3339Nano), noOwner) +
			fmt.Sprintf(line, at.Format(time.RFC3339Nano), test.previous) +
			fmt.Sprintf(line, w.stoppedAt.Add(time.Second).Format(time.RFC3339Nano), noOwner)
		if err := os.WriteFile(filepath.Join(w.dir, "relay-1.1.log"), []byte(log), 0o600); err != nil {
			t.Fatal(err)
		}
		var s totals
		w.checkTakeovers(&s, w.readTakeovers())
		if s.takeovers != 1 || len(s.unexplainedAt) != test.unexplained || len(w.findings) != test.unexplained {
			t.Errorf("%s: %d takeovers, and the findings %q; want 1 takeover, and %d findings", test.name, s.takeovers, w.findings, test.unexplained)
		}
	}
}
