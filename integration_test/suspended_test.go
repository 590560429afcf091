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

// The relay sleeps past its lease with a batch in hand, another takes the events over, and the sleeper wakes up, goes on
// where it was, and wants to write back what it knows of them.
func TestSuspendedRelayOverwritesNothing(t *testing.T) {
	t.Parallel()
	for _, point := range []string{"claimed", "sent", "confirmed"} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			const events = 30
			o := newOutbox(t)
			c := o.consume()
			l := newLedger()
			o.insert(l, "first", events)
			flags := []string{noScan, "--lease=12s", "--confirm-timeout=10s"}
			sleeper := o.running(failing, "OUTBOX_FAILPOINT="+point, "OUTBOX_FAILPOINT_SIGNAL=STOP").relay(flags...)
			sleeper.suspended()
			o.endLeases()
			other := o.relay(flags...).ready()
			o.reconcile(l, c)
			marked := o.rows()

			sleeper.signal(syscall.SIGCONT)
			o.eventually("the sleeper finds its leases lost", func() bool {
				return sleeper.metric("outbox_lease_lost_total") == events
			})
			if line := sleeper.logged("lease lost"); !strings.Contains(line, `"events":30`) {
				t.Errorf("logged %q", line)
			}
			if now := o.rows(); !slices.Equal(now, marked) {
				t.Errorf("the sleeper has changed what the other had marked: %q, and before %q", now, marked)
			}
			if n := other.metric("outbox_lease_lost_total"); n != 0 {
				t.Errorf("the other lost %v leases", n)
			}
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
