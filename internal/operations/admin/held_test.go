package admin

import (
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
)

// failed is the timeline of an event after a failed attempt.
const failed = `'[{"n": 1, "outcome": "returned"}]'`

// ordered inserts an event with an ordering key. An event that is FAILED or DEAD has had an attempt.
func (b *bench) ordered(key, status string, columnsAndValues ...string) uuid.UUID {
	b.tb.Helper()
	columnsAndValues = append([]string{"ordering_key", "'" + key + "'"}, columnsAndValues...)
	if status == "FAILED" || status == "DEAD" {
		columnsAndValues = append(columnsAndValues, "timeline", failed, "last_error", "'no queue'")
	}
	return b.event(status, columnsAndValues...)
}

// held inserts an event that a relay has held because of its ordering key.
func (b *bench) held(key string) uuid.UUID {
	b.tb.Helper()
	return b.ordered(key, "PENDING", "waits_for", "'key'", "waits_on", "'"+key+"'", "held_at", "now()")
}

func (b *bench) listHeld(limit int) *HeldKeys {
	b.tb.Helper()
	list, err := b.ListHeld(b.tb.Context(), limit)
	if err != nil {
		b.tb.Fatal(err)
	}
	return list
}

func TestListHeld(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	if list := b.listHeld(1); len(list.Keys) != 0 || list.Keys == nil || list.More {
		t.Errorf("empty: %+v", list)
	}
	b.ordered("a: all is published", "PUBLISHED")
	b.ordered("b: one is being sent", "PUBLISHING")
	b.held("b: one is being sent")
	b.ordered("c: nothing follows", "DEAD")
	b.ordered("d: discarded", "DISCARDED")
	b.held("d: discarded")
	dead := b.ordered("e: dead", "DEAD", "created_at", "now() - interval '1 hour'", "due_at", "now()") // as after a redelivery
	b.ordered("e: dead", "DISCARDED")
	b.ordered("e: dead", "PENDING", "waits_for", "'key'", "waits_on", "'e: dead'", "created_at", "now() - interval '1 hour'")
	b.held("e: dead")
	b.ordered("e: dead", "PENDING") // no relay has met this one yet
	b.ordered("e: dead", "PENDING", "available_at", "now() + interval '1 hour'")
	retried := b.ordered("f: failed", "FAILED", "due_at", "'infinity'") // it was postponed for ever, and then made due by hand
	b.held("f: failed")
	list := b.listHeld(2)
	if len(list.Keys) != 2 || list.More {
		t.Fatalf("%+v", list)
	}
	if k := list.Keys[0]; k.OrderingKey != "e: dead" || k.EventID != dead || k.Status != event.Dead || k.WaitingEvents != 2 ||
		*k.LastError != "no queue" || k.Age < 3600 || k.Age > 7200 || time.Since(k.Since) < time.Hour {
		t.Errorf("%+v", k)
	}
	if k := list.Keys[1]; k.EventID != retried || k.Status != event.Failed || k.WaitingEvents != 1 {
		t.Errorf("%+v", k)
	}
	if list := b.listHeld(1); len(list.Keys) != 1 || !list.More {
		t.Errorf("limited: %+v", list)
	}
	// With --after-dead=continue no event waits for a DEAD one.
	b.exec("update events set holds_key = false where id = $1", dead)
	if list := b.listHeld(2); len(list.Keys) != 1 || list.Keys[0].EventID != retried {
		t.Errorf("DEAD events are finished: %+v", list)
	}
}

// The time must not depend on the number of events that wait for one key.
func TestManyEventsWaitForOneKey(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.ordered("a", "DEAD")
	b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, ordering_key, waits_for, waits_on, holds_key)
		select 'a', '1', 't', '{}', 'a', 'key', 'a', true from generate_series(1, 30000)`)
	b.ordered("b", "DEAD")
	b.held("b")
	reads := func() int {
		return one[int](b, "select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables where relname = 'events'")
	}
	b.exec("begin") // the statistics are those of the transaction
	before := reads()
	list := b.listHeld(10)
	if len(list.Keys) != 2 || list.Keys[0].WaitingEvents != MaxCountedWaiting || list.Keys[1].WaitingEvents != 1 {
		t.Errorf("%+v", list)
	}
	if n := reads() - before; n < MaxCountedWaiting || n > 3*MaxCountedWaiting {
		t.Errorf("the list has read %d rows", n)
	}
	b.exec("rollback")
}

func TestShowSaysForWhichEventAnotherWaits(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	show := func(id uuid.UUID) *Detail {
		t.Helper()
		d, err := b.Show(t.Context(), id, MaxServedPayload)
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	first := b.ordered("k", "DEAD")
	second, third := b.held("k"), b.held("k")
	if d := show(first); d.WaitingEvents != 2 || d.Earlier != nil || d.WaitsFor != "operator" || !strings.HasPrefix(d.WhatNext, "DEAD: will not be tried again") {
		t.Errorf("the first: %+v", d)
	}
	check := func(id uuid.UUID, want string) {
		t.Helper()
		if d := show(id); !strings.Contains(whatNext(d), want) || d.HeldAt == nil || !d.IsHeld() || *d.WaitsOn != "k" {
			t.Errorf("%s, held %v; want %s", whatNext(d), d.HeldAt, want)
		}
	}
	check(third, "PENDING: waits for event "+first.String()+", which has the same ordering key and is DEAD [fix the cause, then: "+
		"outbox-relay redeliver "+first.String())
	b.exec("update events set status = 'FAILED', available_at = now() + interval '1 hour' where id = $1", first)
	check(second, "is FAILED; that one will be tried again by itself")
	b.exec("update events set status = 'PUBLISHING', available_at = created_at where id = $1", first)
	check(second, "is PUBLISHING")
	b.exec("update events set status = 'PUBLISHED', published_at = now() where id = $1", first)
	check(second, "is the next of its ordering key")
	check(third, "PENDING: waits for event "+second.String())
	if d := show(b.ordered("k", "PENDING", "available_at", "now() + interval '90 minutes'")); !strings.Contains(d.WhatNext, "will be sent in 1h") {
		t.Errorf("scheduled: %s", d.WhatNext)
	}
}

func TestHeldEventsAreNotRedelivered(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	ids := []uuid.UUID{b.ordered("k", "DEAD"), b.held("k")}
	const refused = "it waits for an earlier event with the same ordering key, and will be sent after that one"
	got := b.apply(byIDs("redeliver", ids...))
	if got[0] != "done" || got[1] != refused {
		t.Errorf("%q", got)
	}
}

// The preview counts the events that wait only for the selected ones.
func TestPreviewCountsWhatFollows(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	first, second := b.ordered("k", "DEAD"), b.held("k")
	b.held("k")
	other := b.ordered("k", "DEAD")
	b.held("k")
	alone := b.event("DEAD")
	for name, test := range map[string]struct {
		ids  []uuid.UUID
		want int
	}{
		"until the next DEAD event":             {[]uuid.UUID{first}, 2},
		"another is selected, too":              {[]uuid.UUID{first, second}, 1},
		"both DEAD events":                      {[]uuid.UUID{first, other}, 3},
		"the first DEAD event is not selected":  {[]uuid.UUID{other}, 0},
		"an event for which no other one waits": {[]uuid.UUID{second, alone}, 0},
	} {
		for _, action := range []string{"redeliver", "discard"} {
			p, err := b.Preview(t.Context(), byIDs(action, test.ids...))
			if err != nil || p.Following != test.want {
				t.Errorf("%s: %+v, %v; want %d", name, p, err, test.want)
			}
		}
	}
	byKey := byFilter("discard", FilterParams{Status: []string{"DEAD"}, OrderingKey: "k"})
	if p, err := b.Preview(t.Context(), byKey); err != nil || p.Count != 2 || p.Following != 3 {
		t.Errorf("by ordering key: %+v, %v", p, err)
	}
}

// If a selected event became the first of its key during a discard of many, the relay could send it before the next transaction.
func TestDiscardReleasesNoSelectedEvent(t *testing.T) {
	t.Parallel()
	for _, held := range []int{batchSize + 10, maxLimit + 10} { // selected by their ids, and by the filter
		b := newBench(t)
		b.ordered("k", "DEAD")
		b.exec(`insert into events (id, aggregate_type, aggregate_id, event_type, payload, ordering_key, waits_for, waits_on, holds_key)
			select gen_random_uuid(), 'a', '1', 't', '{}', 'k', 'key', 'k', true from generate_series(1, $1)`, held)
		change := byFilter("discard", withStatus(event.Pending, event.Dead, event.Published))
		p := b.preview(change)
		later := b.held("k")
		const first = "select id from events where holds_key order by sequence limit 1"
		dead := one[uuid.UUID](b, first)
		b.applyTo(change, p.Selection, func() {
			if id := one[uuid.UUID](b, first); id != dead && id != later {
				t.Fatalf("one of %d selected events is the first of its key", held)
			}
		})
		if id := one[uuid.UUID](b, first); id != later {
			t.Errorf("the first event of the key is %s; want %s", id, later)
		}
	}
}
