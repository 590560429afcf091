package integration_test

import (
	"context"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// oneClaim is a number of events that fit into the first claim of a relay.
const oneClaim = 10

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
	for _, test := range []struct {
		point               string
		left                string // the events' status after the death
		takeovers, came     int    // of each event in the end
		mayComeAsOftenAgain bool   // since the death was beside the socket's write
	}{
		{point: "claimed", left: "PUBLISHING", takeovers: 1, came: 1},
		{point: "sent", left: "PUBLISHING", takeovers: 1, came: 1, mayComeAsOftenAgain: true},
		{point: "confirmed", left: "PUBLISHING", takeovers: 1, came: 2},
		{point: "marked", left: "PUBLISHED", takeovers: 0, came: 1},
	} {
		t.Run(test.point, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			c := o.consume()
			l := newLedger()
			o.insert(l, "first", oneClaim)
			o.withVariables("OUTBOX_FAILPOINT=" + test.point).relay(longLease...).dies()
			if n := o.count("select count(*) from "+o.events+" where status = $1 and attempts = 1", test.left); n != oneClaim {
				t.Errorf("%d of %d events are %s after the death", n, oneClaim, test.left)
			}

			next := o.relay(longLease...).ready()
			o.insert(l, "second", oneClaim)
			o.eventually("the messages are consumed", func() bool { return c.messages() >= (test.came+1)*oneClaim })
			twice := o.reconcile(l, c)
			if want := (test.came - 1) * oneClaim; twice != want && (!test.mayComeAsOftenAgain || twice > oneClaim) {
				t.Errorf("%d events came twice, want %d", twice, want)
			}
			if n := o.count("select count(*) from "+o.events+" where event_type = 'first' and takeovers = $1", test.takeovers); n != oneClaim {
				t.Errorf("%d of %d events have had %d takeovers", n, oneClaim, test.takeovers)
			}
			o.noAttemptSpent()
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
	held := o.holdUpdatesTo("PUBLISHED")
	o.insert(l, "marked", 1)
	held.await()
	relay.kill()
	held.release()
	o.allPublished()
	next := o.relay(flags...).ready()
	o.insert(l, "later", 1)
	if repeats := o.reconcile(l, c); repeats != 0 {
		t.Errorf("%d events came twice", repeats)
	}
	next.stop()
}

// heldUpdates lets statements wait in the server.
type heldUpdates struct {
	o      *outbox
	holder *pgx.Conn
}

// holdUpdatesTo lets each statement that gives an event this status wait until release is called.
func (o *outbox) holdUpdatesTo(status string) heldUpdates {
	o.tb.Helper()
	h := heldUpdates{o, o.connect()}
	o.tb.Cleanup(h.release)
	_, err := h.holder.Exec(o.tb.Context(), `select pg_advisory_lock(1);
		create function wait() returns trigger language plpgsql set lock_timeout = 0 as $$
		begin perform pg_advisory_xact_lock_shared(1); return new; end $$;
		create trigger wait before update on `+o.events+` for each row when (new.status = '`+status+`') execute function wait()`)
	must(o.tb, err)
	return h
}

// await returns when a statement waits.
func (h heldUpdates) await() {
	h.o.tb.Helper()
	h.o.eventually("a statement waits", func() bool {
		return h.o.count("select count(*) from pg_stat_activity where datname = current_database() and wait_event = 'advisory'") > 0
	})
}

func (h heldUpdates) release() { _ = h.holder.Close(context.Background()) }

// One event kills every relay that claims or sends it. The events before and after it share its first takeovers, but only it ends DEAD.
//
//test:slow waits for fifteen takeovers
func TestEventThatKillsEveryRelayEndsDead(t *testing.T) {
	t.Parallel()
	const deaths = 5 // although --max-attempts is lower
	for _, point := range []string{"claimed", "sent", "confirmed"} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			c := o.consume("innocent")
			l := newLedger()
			o.insert(l, "innocent", 5)
			o.insert(newLedger(), "poison", 1)
			o.insert(l, "innocent", 40)
			doomed := o.withVariables("OUTBOX_FAILPOINT="+point, "OUTBOX_FAILPOINT_TYPE=poison")
			run := func() *process { return doomed.relay(append([]string{"--max-attempts=1"}, longLease...)...) }
			for range deaths {
				run().dies()
			}
			last := run()
			if line := last.logged("event is DEAD, will not be retried"); !strings.Contains(line, `"event_type":"poison"`) ||
				!strings.Contains(line, "5 relays in a row died") {
				t.Errorf("logged %s", line)
			}
			o.exec("delete from " + o.events + " where event_type = 'poison' and status = 'DEAD'")
			o.reconcile(l, c)
			o.noAttemptSpent()
			if all, takenOver := last.metric("outbox_dead_total"), last.metric(`outbox_dead_total{reason="taken_over"}`); all != 1 || takenOver != 1 {
				t.Errorf("%v events became DEAD, %v of them by takeovers; want 1", all, takenOver)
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
