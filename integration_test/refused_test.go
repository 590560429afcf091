package integration_test

import (
	"strings"
	"testing"
)

// A trigger of the user's own refuses to mark an event. The event is sent once, even after its lease has expired. It is named in the log,
// and marked when the cause is fixed. All others go on.
func TestRefusedEventHarmsNoOtherAndIsNamed(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	l := newLedger()
	relay := o.relay("--scan-interval=100ms").ready()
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
	relay.ready()
	o.exec("update " + o.events + " set claim_expires_at = clock_timestamp() where status = 'PUBLISHING'")
	o.eventually("it is claimed again", func() bool {
		return o.count("select count(*) from "+o.events+" where id = $1 and claim_expires_at > now()", id) == 1
	})
	o.exec("drop trigger refuse on " + o.events)
	if repeats := o.reconcile(l, c); repeats != 0 {
		t.Errorf("%d events came twice", repeats)
	}
	relay.stop()
}
