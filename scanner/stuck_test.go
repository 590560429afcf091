package scanner

import (
	"testing"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestOnlyKeysBehindAStuckEventCountAsHeld(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	hold := func(key, changeOfFirst string, held int) {
		table.insert(1, "ordering_key", "'"+key+"'", "holds_key", "true")
		table.exec("update outbox.events set " + changeOfFirst + " where ordering_key = '" + key + "'")
		table.insert(held, "ordering_key", "'"+key+"'", "holds_key", "true", "waits_for", "'key'", "waits_on", "'"+key+"'")
	}
	hold("busy", "waits_for = 'key', waits_on = 'busy'", 100)
	hold("bulk", "waits_for = 'capacity'", 100)
	hold("paused", "waits_for = 'resume', waits_on = 'test.event'", 100)
	if held, err := o.CountHeld(t.Context()); held != nil || err != nil {
		t.Fatalf("got %+v, %v; want no key", held, err)
	}
	if dead, err := o.CountDead(t.Context()); dead != nil || err != nil {
		t.Fatalf("got %+v, %v; want no event", dead, err)
	}

	hold("failed", "status = 'FAILED', waits_for = 'time', last_error = 'no queue'", 1)
	hold("dead", "status = 'DEAD'", 2)
	hold("rejected", "waits_for = 'destination', waits_on = 'test.event'", 4)
	hold("postponed", "waits_for = 'schedule', available_at = 'infinity'", 8)
	hold("dead, but alone", "status = 'DEAD'", 0)
	held, err := o.CountHeld(t.Context())
	if err != nil || held == nil || held.Keys != 4 || held.Events != 15 || held.OrderingKey != "failed" || held.Waiting != 1 ||
		held.Status != event.Failed || held.LastError != "no queue" {
		t.Errorf("got %+v, %v; want 4 keys with 15 events, and the FAILED one as the oldest", held, err)
	}
	if dead, err := o.CountDead(t.Context()); err != nil || dead == nil || dead.Events != 2 {
		t.Errorf("got %+v, %v; want 2 events", dead, err)
	}
}
