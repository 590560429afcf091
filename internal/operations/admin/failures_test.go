package admin

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
)

// failure inserts an event whose last attempt has failed, and returns its id.
func (b *bench) failure(status, outcome, text string, columnsAndValues ...string) uuid.UUID {
	b.tb.Helper()
	if status == "PENDING" {
		columnsAndValues = append(columnsAndValues, "available_at", "now() + interval '1 minute'")
	}
	return b.event(status, append(columnsAndValues, "last_error", "'"+text+"'",
		"timeline", `'[{"n": 1, "outcome": "nacked"}, {"n": 2, "outcome": "`+outcome+`"}]'`)...)
}

// failures returns the result of Failures. It checks that the filter of each group selects exactly the events of the group.
func (b *bench) failures() []FailureGroup {
	b.tb.Helper()
	groups, err := b.Failures(b.tb.Context(), 100)
	if err != nil {
		b.tb.Fatal(err)
	}
	for _, g := range groups {
		p, err := b.Preview(b.tb.Context(), byFilter("redeliver", g.Filter))
		if err != nil || p.Count != int64(g.Events) ||
			!slices.ContainsFunc(p.Groups, func(pg PreviewGroup) bool { return pg.Oldest.Equal(g.OldestCreatedAt) }) ||
			!slices.ContainsFunc(p.Groups, func(pg PreviewGroup) bool { return pg.Newest.Equal(g.NewestCreatedAt) }) {
			b.tb.Errorf("the filter %+v selects %+v, %v; want the events of %+v", g.Filter, p, err, g)
		}
		if g.Remedy == "" || g.Truncated {
			b.tb.Errorf("%+v", g)
		}
	}
	return groups
}

const unbound = `no queue is bound to exchange "outbox" with routing key "%s" (312 NO_ROUTE)`

func TestFailuresAreGroupedByCause(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	if groups := b.failures(); len(groups) != 0 || groups == nil {
		t.Errorf("empty: %+v", groups)
	}
	placed, paid := fmt.Sprintf(unbound, "order.placed"), fmt.Sprintf(unbound, "order.paid")
	oldest := b.failure("FAILED", "returned", placed, "created_at", "now() - interval '1 hour'")
	for range 3 {
		b.failure("FAILED", "returned", placed)
	}
	b.failure("FAILED", "returned", paid)
	b.failure("DEAD", "returned", paid)
	b.failure("DEAD", "returned", paid)
	for range 3 {
		b.failure("PENDING", "nacked", "a queue is full")
	}
	// These have not failed.
	b.failure("PENDING", "redelivered", placed)
	b.failure("DISCARDED", "discarded", placed)
	b.failure("PUBLISHED", "returned", placed)
	b.event("PENDING")
	b.held("k")

	groups := b.failures()
	var got []string
	for _, g := range groups {
		got = append(got, fmt.Sprintln(g.Events, g.Status, g.Outcome, g.Cause))
	}
	want := fmt.Sprint("4 FAILED returned ", placed, "\n3 PENDING nacked a queue is full\n2 DEAD returned ", paid,
		"\n1 FAILED returned ", paid, "\n")
	if strings.Join(got, "") != want {
		t.Fatalf("got\n%s\nwant\n%s", strings.Join(got, ""), want)
	}
	if g := groups[0]; g.Example.ID != oldest || g.NewestCreatedAt.Sub(g.OldestCreatedAt) < time.Hour || !strings.Contains(g.Remedy, "bind a queue") {
		t.Errorf("%+v", g)
	}
	if !strings.Contains(groups[2].Remedy, "Then redeliver the events.") {
		t.Error(groups[2].Remedy)
	}
	if groups, err := b.Failures(t.Context(), 1); err != nil || len(groups) != 1 || groups[0].Events != 4 {
		t.Errorf("limited: %+v, %v", groups, err)
	}
}

// Events with one outcome are one group if each has another error. The filter of a group must never select other events.
func TestFailuresWithDifferentErrors(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		errors []string
		groups int
	}{
		"ids in errors":            {[]string{"a-1", "b-2", "c-3", "d-4", "e-5", "f-6"}, 1},
		"a few errors":             {[]string{"a-1", "b-2"}, 2},
		"the same letters":         {[]string{"Order", "order"}, 1},
		"one contains another":     {[]string{"no permission", "no permission for this", "no such exchange"}, 1},
		"an error that is missing": {[]string{"", "set by hand"}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			for _, text := range test.errors {
				b.failure("DEAD", "returned", text)
			}
			b.failure("DEAD", "refused", test.errors[0])
			b.event("DEAD")
			if groups := b.failures(); len(groups) != test.groups+2 {
				t.Errorf("%+v, want %d groups and two more", groups, test.groups)
			}
		})
	}
}

// If there are many events, the result says that there may be more, and includes new DEAD events.
func TestFailuresReadsALimitedNumberOfEvents(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	insert := func(status, waitsFor string) {
		b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, status, waits_for, last_error)
			select 'a', '1', 't', '{}', $1, $2, 'frequent' from generate_series(1, $3)`, status, waitsFor, maxFailures+10)
	}
	check := func(want string) {
		t.Helper()
		groups, err := b.Failures(t.Context(), 10)
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, g := range groups {
			got += fmt.Sprintln(g.Status, g.Cause, g.Events, g.Truncated)
		}
		if got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}
	b.failure("DEAD", "returned", "old")
	insert("FAILED", "time")
	check("FAILED frequent 10000 true\nDEAD old 1 false\n")
	b.exec("truncate events")
	insert("DEAD", "operator")
	b.failure("DEAD", "returned", "new")
	check("DEAD frequent 9999 true\nDEAD new 1 true\n")
}

func TestAudit(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	if entries, err := b.Audit(t.Context(), 0, 10); err != nil || len(entries) != 0 || entries == nil {
		t.Errorf("empty: %+v, %v", entries, err)
	}
	var ids []uuid.UUID
	for range maxAuditIDs + 1 {
		ids = append(ids, b.event("DEAD"))
	}
	redelivery, discard := byIDs("redeliver", ids...), byIDs("discard", ids[0])
	redelivery.Reason, redelivery.By, discard.Reason = "queue bound", "ann", "cancelled"
	b.apply(redelivery)
	b.apply(discard)
	entries, err := b.Audit(t.Context(), 0, 1)
	if err != nil || len(entries) != 1 {
		t.Fatalf("%+v, %v", entries, err)
	}
	if e := entries[0]; e.Action != "discard" || e.Reason != "cancelled" || e.OSUser != nil || e.Events != 1 || e.EventIDs[0] != ids[0] {
		t.Errorf("%+v", e)
	}
	entries, err = b.Audit(t.Context(), entries[0].ID, 10)
	if err != nil || len(entries) != 1 {
		t.Fatalf("%+v, %v", entries, err)
	}
	if e := entries[0]; e.Action != "redeliver" || e.DBUser != "postgres" || *e.OSUser != "ann" || e.Events != len(ids) ||
		len(e.EventIDs) != maxAuditIDs || e.EventIDs[0] == uuid.Nil || time.Since(e.At) > time.Hour {
		t.Errorf("%+v", e)
	}
}

func TestVeryLongError(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.event("DEAD", "last_error", "repeat('é', 100000)")
	groups, err := b.Failures(t.Context(), 10)
	if err != nil || len(groups) != 1 {
		t.Fatalf("%d groups, %v", len(groups), err)
	}
	if length := len(groups[0].Filter.Error); length != maxErrorLength {
		t.Errorf("the filter contains %d bytes of the error", length)
	}
	if p, err := b.Preview(t.Context(), byFilter("redeliver", groups[0].Filter)); err != nil || p.Count != 1 {
		t.Errorf("the filter selects %+v, %v", p, err)
	}
}
