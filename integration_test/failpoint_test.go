package integration_test

import (
	"context"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// failing is a build that kills itself where OUTBOX_FAILPOINT says so.
var failing = newVariant("failing", append(detector(), "-tags=failpoints")...)

// dies waits for its death by SIGKILL.
func (p *process) dies() {
	p.tb.Helper()
	p.exitCode()
	if status, ok := p.cmd.ProcessState.Sys().(syscall.WaitStatus); !ok || status.Signal() != syscall.SIGKILL {
		p.tb.Fatalf("the relay ended with %s, want a death by SIGKILL", p.cmd.ProcessState)
	}
}

// One batch is in flight when the relay dies. What the next relay finds, and what comes twice, depends on how far it was.
func TestDeathAtEachPointOfABatch(t *testing.T) {
	t.Parallel()
	const batch = 50
	for _, test := range []struct {
		point               string
		left                string // the events' status after the death
		attempts, came      int    // of each event in the end
		mayComeAsOftenAgain bool   // since the death was beside the socket's write
	}{
		{point: "claimed", left: "PUBLISHING", attempts: 2, came: 1},
		{point: "sent", left: "PUBLISHING", attempts: 2, came: 1, mayComeAsOftenAgain: true},
		{point: "confirmed", left: "PUBLISHING", attempts: 2, came: 2},
		{point: "marked", left: "PUBLISHED", attempts: 1, came: 1},
	} {
		t.Run(test.point, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			c := o.consume()
			l := newLedger()
			o.insert(l, "first", batch)
			flags := append([]string{"--batch-size=50"}, longLease...)
			o.running(failing, "OUTBOX_FAILPOINT="+test.point).relay(flags...).dies()
			if n := o.count("select count(*) from "+o.events+" where status = $1 and attempts = 1", test.left); n != batch {
				t.Errorf("%d of %d events are %s after the death", n, batch, test.left)
			}

			next := o.relay(flags...).ready()
			o.insert(l, "second", batch)
			o.eventually("the messages are consumed", func() bool { return c.messages() >= (test.came+1)*batch })
			twice := o.reconcile(l, c)
			if want := (test.came - 1) * batch; twice != want && (!test.mayComeAsOftenAgain || twice > batch) {
				t.Errorf("%d events came twice, want %d", twice, want)
			}
			if n := o.count("select count(*) from "+o.events+` where event_type = 'first' and attempts = $1 and lease_expiries = $1 - 1`,
				test.attempts); n != batch {
				t.Errorf("%d of %d events have had %d attempts, all but one ended by a takeover", n, batch, test.attempts)
			}
			if n := o.count("select max(attempts) from " + o.events + " where event_type = 'second'"); n != 1 {
				t.Errorf("events that came after the death have had up to %d attempts", n)
			}
			o.attemptsGrow(c)
			next.stop()
		})
	}
}

// The statement that writes outcomes back waits in the server while its relay dies. PostgreSQL ends it all the same, so what
// was confirmed is PUBLISHED, once and for all.
func TestDeathWithinAMark(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	l := newLedger()
	flags := []string{noScan, "--lease=12s", "--confirm-timeout=10s"}
	relay := o.relay(flags...).ready()
	o.exec(`create function wait() returns trigger language plpgsql set lock_timeout = 0 as $$
		begin perform pg_advisory_xact_lock(1); return new; end $$`)
	o.exec(`create trigger wait before update on ` + o.events + ` for each row when (new.status = 'PUBLISHED') execute function wait()`)
	holder := o.connect()
	defer func() { _ = holder.Close(context.Background()) }()
	if _, err := holder.Exec(t.Context(), "select pg_advisory_lock(1)"); err != nil {
		t.Fatal(err)
	}
	o.insert(l, "marked", 1)
	o.eventually("the mark waits", func() bool {
		return o.count("select count(*) from pg_locks where locktype = 'advisory' and objid = 1 and not granted") > 0
	})
	relay.kill()
	if _, err := holder.Exec(t.Context(), "select pg_advisory_unlock(1)"); err != nil {
		t.Fatal(err)
	}
	o.allPublished()
	next := o.relay(flags...).ready()
	o.insert(l, "later", 1)
	if repeats := o.reconcile(l, c); repeats != 0 {
		t.Errorf("%d events came twice", repeats)
	}
	next.stop()
}

// It kills every relay that claims or sends it. Tried twice in company and then alone, it ends DEAD.
func TestEventThatKillsEveryRelayEndsDead(t *testing.T) {
	t.Parallel()
	const attempts = 3
	for _, point := range []string{"claimed", "sent", "confirmed"} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			c := o.consume("innocent")
			l := newLedger()
			o.insert(l, "innocent", 20)
			o.insert(newLedger(), "poison", 1)
			doomed := o.running(failing, "OUTBOX_FAILPOINT="+point, "OUTBOX_FAILPOINT_TYPE=poison")
			run := func() *process { return doomed.relay(append([]string{"--max-attempts=3"}, longLease...)...) }
			for range attempts {
				run().dies()
			}
			last := run().ready()
			o.eventually("the poison is DEAD", func() bool {
				return o.count("select count(*) from "+o.events+` where event_type = 'poison' and status = 'DEAD' and attempts = $1
					and last_error like '%the relay that had claimed this event died or was stopped%'`, attempts) == 1
			})
			o.eventually("the innocent are consumed", func() bool { return c.events() == l.count() })
			o.eventually("the innocent are PUBLISHED", func() bool {
				return o.count("select count(*) from "+o.events+" where event_type = 'innocent' and status = 'PUBLISHED'") == l.count()
			})
			if n := o.count("select max(attempts) from " + o.events + " where event_type = 'innocent'"); n > 3 {
				t.Errorf("an innocent event has paid %d attempts, want 3 at most: two in its company, and its own", n)
			}
			if line := last.logged("event is DEAD, will not be retried"); !strings.Contains(line, `"attempt":3`) ||
				!strings.Contains(line, "its relay died or was stopped at every attempt") {
				t.Errorf("logged %s", line)
			}
			last.stop()
		})
	}
}

// logged waits for the only line above debug level that begins with this message.
func (p *process) logged(message string) string {
	p.tb.Helper()
	var found []line
	stacktest.Eventually(p.tb, "one line says "+message, func() bool {
		found = slices.DeleteFunc(p.lines(0), func(l line) bool { return !strings.HasPrefix(l.Msg, message) })
		return len(found) == 1
	})
	return found[0].text
}
