package integration_test

import (
	"strings"
	"testing"
)

// The kind: an event that the database refuses to change, by a trigger of the user's own. It is sent once, named where people look,
// and marked when the cause is mended; all others go on.
func TestRefusedEventHarmsNoOtherAndIsNamed(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	l := newLedger()
	relay := o.relay("--lease=12s", "--confirm-timeout=10s").ready()
	o.exec(`create function refuse() returns trigger language plpgsql as $$ begin
		if new.status = 'PUBLISHED' and new.event_type = 'guilty' then raise 'not this one'; end if; return null; end $$`)
	o.exec("create trigger refuse after update on " + o.events + " for each row execute function refuse()")
	o.insert(l, "guilty", 1)
	for range 5 {
		o.insert(l, "other", 200)
	}
	o.eventually("all others PUBLISHED", func() bool {
		return o.count("select count(*) from "+o.events+" where status = 'PUBLISHED'") == 1000
	})
	var id string
	must(t, o.pool.QueryRow(t.Context(), "select id::text from "+o.events+" where event_type = 'guilty'").Scan(&id))
	if line := relay.logged("the database refuses an event"); !strings.Contains(line, id) || !strings.Contains(line, "not this one") {
		t.Error(line)
	}
	o.eventually("the relay reports it", func() bool {
		return o.count("select count(*) from outbox.relays where report::text like '%not this one%'") == 1
	})
	if _, said := o.run("status", "--schema="+o.schema); !strings.Contains(said, "1 event REFUSED by the database") ||
		!strings.Contains(said, id+", while marking: not this one") {
		t.Error(said)
	}
	if _, said := o.run("show", id, "--schema="+o.schema); !strings.Contains(said, "while marking: not this one") {
		t.Error(said)
	}
	relay.ready()
	leaseEnds := o.count("select extract(epoch from claim_expires_at)::int from "+o.events+" where id = $1", id)
	o.eventually("its lease is renewed twice", func() bool {
		return o.count("select extract(epoch from claim_expires_at)::int from "+o.events+" where id = $1", id) > leaseEnds+4
	})
	o.exec("drop trigger refuse on " + o.events)
	if repeats := o.reconcile(l, c); repeats != 0 {
		t.Errorf("%d events came twice", repeats)
	}
	relay.logged("the database refuses no event any more")
	relay.stop()
}
