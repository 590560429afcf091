package scanner

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestReportIsReplacedAndOldOnesAreForgotten(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := defaults()
	o.Instance = "host/1"
	s := table.scanner(o)
	table.exec("insert into outbox.relays values ('host/0', now() - interval '8 days', '{}'), ('host/2', now() - interval '6 days', '{}')")
	for events := range int64(2) {
		if _, err := s.SaveReport(t.Context(), event.Report{Wake: "notify", Events: events, FoundByReason: map[string]int64{"scan": 3}}); err != nil {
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
	if _, err := s.SaveReport(ended, event.Report{}); err == nil {
		t.Error("no error")
	}
}

func TestReportOfAnEarlierRunWithTheSameNameIsKeptIfItHasCounts(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	for _, report := range []event.Report{
		{Run: "a", Events: 1}, {Run: "a", Events: 2}, {Run: "b", History: []event.MinuteStats{}}, {Run: "c", Events: 3}, {Run: "c", Events: 4},
	} {
		if _, err := s.SaveReport(t.Context(), report); err != nil {
			t.Fatal(err)
		}
	}
	const query = "select string_agg(concat(report->>'run', report->>'events'), ' ' order by reported_at) from outbox.relays"
	var kept string
	if err := table.pool.QueryRow(t.Context(), query).Scan(&kept); err != nil || kept != "a2 c4" {
		t.Errorf("the table has the reports %q, want a2 c4: %v", kept, err)
	}
}

func TestSaveReportReturnsRunningRelaysWithOtherSettings(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	var others []OtherRelay
	for _, name := range []string{"stray", "dead", "stopped", "same", "this"} {
		report := event.Report{Routing: &event.Routing{}, State: &event.RelayState{HasStopped: name == "stopped"}}
		if name != "same" && name != "this" {
			report.Routing.Vhost = "test"
		}
		if name != "dead" {
			table.connect("set application_name = '" + sql.ApplicationName("outbox", name) + "'")
		}
		o := defaults()
		o.Instance = name
		var err error
		if others, err = table.scanner(o).SaveReport(t.Context(), report); err != nil {
			t.Fatal(err)
		}
	}
	if len(others) != 1 || others[0].Instance != "stray" || others[0].Routing.Vhost != "test" {
		t.Errorf("got %+v, want only the stray relay", others)
	}
}

func TestBacklogIsWhatRelaysStillHaveToPublish(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	const later = "now() + interval '1 hour'"
	table.insert(1)
	table.insert(2, "bulk", "true")
	table.insert(4, "waits_for", "'key'", "waits_on", "'k'", "ordering_key", "'k'", "holds_key", "true")
	table.insert(8, "status", "'FAILED'", "waits_for", "'time'", "available_at", later)
	table.insert(16, "available_at", later)
	table.insert(32, "status", "'DEAD'", "waits_for", "'operator'")
	if n, err := table.scanner(defaults()).CountBacklog(t.Context()); err != nil || n != 15 {
		t.Errorf("the backlog is %d, want 15: %v", n, err)
	}
}
