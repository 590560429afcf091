package scanner

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestReportIsReplacedAndOldOnesAreForgotten(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := defaults()
	o.Instance = "host/1"
	s := table.scanner(o)
	table.exec("insert into outbox.relays values ('host/0', now() - interval '8 days', '{}'), ('host/2', now() - interval '6 days', '{}')")
	for events := range int64(2) {
		if err := s.SaveReport(t.Context(), event.Report{Wake: "notify", Events: events, FoundByReason: map[string]int64{"scan": 3}}); err != nil {
			t.Fatal(err)
		}
	}
	var text []byte
	if err := table.pool.QueryRow(t.Context(), "select report from outbox.relays where instance = 'host/1'").Scan(&text); err != nil {
		t.Fatal(err)
	}
	var report event.Report
	if err := json.Unmarshal(text, &report); err != nil || report.Events != 1 || report.FoundByReason["scan"] != 3 {
		t.Errorf("%s, %v", text, err)
	}
	var left int
	if err := table.pool.QueryRow(t.Context(), "select count(*) from outbox.relays").Scan(&left); err != nil || left != 2 {
		t.Errorf("%d relays are left, want 2: %v", left, err)
	}
	ended, cancel := context.WithTimeout(t.Context(), -time.Second)
	defer cancel()
	if err := s.SaveReport(ended, event.Report{}); err == nil {
		t.Error("no error")
	}
}
