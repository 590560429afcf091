package integration_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// The relay freezes with a batch in hand, another takes the outbox over, and the sleeper wakes up, goes on
// where it was, and wants to write back what it knows of them.
func TestSuspendedRelayOverwritesNothing(t *testing.T) {
	t.Parallel()
	for _, point := range []string{"claimed", "sent", "confirmed"} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			const events = oneClaim
			o := newOutbox(t)
			c := o.consume()
			l := newLedger()
			o.insert(l, "first", events)
			sleeper := o.withVariables("OUTBOX_FAILPOINT="+point, "OUTBOX_FAILPOINT_SIGNAL=STOP").relay(longLease...)
			sleeper.suspended()
			other := o.relay(longLease...).ready()
			o.reconcile(l, c)
			marked := o.rows()

			sleeper.signal(syscall.SIGCONT)
			o.eventually("the sleeper finds its leases lost", func() bool {
				return sleeper.metric("outbox_claims_lost_total") == events
			})
			if line := sleeper.logged("claims lost"); !strings.Contains(line, fmt.Sprint(`"events":`, events)) {
				t.Errorf("logged %q", line)
			}
			if now := o.rows(); !slices.Equal(now, marked) {
				t.Errorf("the sleeper has changed what the other had marked: %q, and before %q", now, marked)
			}
			if n := other.metric("outbox_claims_lost_total"); n != 0 {
				t.Errorf("the other lost %v leases", n)
			}
			sleeper.says(lostOutbox)
			other.stop()
			sleeper.ready()
			o.insert(l, "later", events)
			if repeats := o.reconcile(l, c); repeats > events {
				t.Errorf("%d repeats of %d events in flight", repeats, events)
			}
			sleeper.stop()
		})
	}
}

// The owner freezes while PostgreSQL sends it more than the sockets can buffer. So the claim can't end, and keeps its locks.
//
//test:slow sends large events
func TestOwnerFreezesWhileItReadsALargeClaim(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.freezeInALargeClaim(o)
}

//test:slow needs PgBouncer
func TestOwnerFreezesWhileItReadsALargeClaimBehindAPooler(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.freezeInALargeClaim(o.behindPooler(o.databaseURL))
}

// freezeInALargeClaim starts its relays with the URLs of way.
func (o *outbox) freezeInALargeClaim(way *outbox) {
	c, l := o.consume(), newLedger()
	owner := way.relay(longLease...).ready().owns()
	held := o.holdUpdatesTo("PUBLISHING")
	rows, err := o.pool.Query(o.tb.Context(), `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload)
		select 'test', 'a', 'large', json_build_object('number', number, 'padding', repeat('x', $2)) from unnest($1::int[]) number
		returning id, (payload->>'number')::int, available_at`, l.reserve(2), 16<<20-1000)
	must(o.tb, err)
	must(o.tb, l.addRows(rows))
	held.await()
	owner.signal(syscall.SIGSTOP)
	held.release()
	o.eventually("PostgreSQL waits for the owner", func() bool {
		return o.count("select count(*) from pg_stat_activity where datname = current_database() and wait_event = 'ClientWrite'") > 0
	})
	way.relay(longLease...).owns()
	o.reconcile(l, c)
	marked := o.rows()

	owner.signal(syscall.SIGCONT)
	owner.stop()
	if now := o.rows(); !slices.Equal(now, marked) {
		o.tb.Errorf("the old owner has changed what the new one had marked: %q, and before %q", now, marked)
	}
	o.noAttemptSpent()
}

// suspended waits until the process is stopped: the state T of proc(5).
func (p *process) suspended() {
	p.tb.Helper()
	stacktest.Eventually(p.tb, "the relay is stopped", func() bool {
		p.alive()
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.cmd.Process.Pid))
		return err == nil && strings.Contains(string(stat), ") T ")
	})
}

// rows are the events with all that a relay may change of them.
func (o *outbox) rows() (rows []string) {
	o.tb.Helper()
	if err := o.pool.QueryRow(o.tb.Context(), `select array_agg((to_jsonb(e) - 'payload')::text order by sequence) from `+
		o.events+" e").Scan(&rows); err != nil {
		o.tb.Fatal(err)
	}
	return rows
}
