package integration_test

import (
	"strings"
	"syscall"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestStopInABurst(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	l := newLedger()
	relay := o.relay(noScan, "--batch-size=100", "--grace=1m").ready()
	held := o.holdUpdatesTo("PUBLISHED") // so that the burst can't be over before the signal
	o.insert(l, "burst", 2000)
	held.await()
	relay.signal(syscall.SIGTERM)
	held.release()
	if code := relay.exitCode(); code != 0 {
		t.Errorf("exit code %d after SIGTERM, want 0", code)
	}
	o.nothingClaimed()
	if n := o.count("select coalesce(max(attempts), 0) from " + o.events + " where status = 'PENDING'"); n != 0 {
		t.Errorf("handing back spent %d attempts", n)
	}
	next := o.relay().ready()
	if duplicates := o.reconcile(l, c); duplicates != 0 {
		t.Errorf("%d events came twice after a clean stop", duplicates)
	}
	next.stop()
}

func (o *outbox) nothingClaimed() {
	o.tb.Helper()
	if n := o.count("select count(*) from " + o.events + " where status = 'PUBLISHING'"); n != 0 {
		o.tb.Errorf("%d events are still claimed", n)
	}
}

// The one that stops has sent events into a black hole; the one that stays stands by.
func TestAnotherRelayGetsWhatIsHandedBack(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	l := newLedger()
	relay := o.stuck(l, 100, "--grace=8s")
	other := o.relay(noScan).ready()
	relay.stop()
	o.reconcile(l, c) // which the scan would not have done within the hour
	o.noAttemptSpent()
	other.stop()
}

// stuck gives a relay that has sent n events and gets no confirm: its way to RabbitMQ is a black hole.
func (o *outbox) stuck(l *ledger, n int, flags ...string) *process {
	o.tb.Helper()
	broker := stacktest.NewProxy(o.tb, o.amqpURL)
	proxied := *o
	proxied.amqpURL = broker.URL + slowHeartbeat
	relay := proxied.relay(append([]string{noScan}, flags...)...).ready()
	broker.Stall()
	o.insert(l, "stuck", n)
	o.eventually("they are claimed", func() bool {
		return o.count("select count(*) from "+o.events+" where status = 'PUBLISHING'") == n
	})
	return relay
}

func TestSecondSignalEndsAtOnce(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	relay := o.stuck(newLedger(), 10, "--grace=1h")
	relay.signal(syscall.SIGTERM)
	o.eventually("it ends", func() bool {
		relay.signal(syscall.SIGTERM) // a signal that comes twice at once counts as one, so more than once
		select {
		case <-relay.ended:
			return true
		default:
			return false
		}
	})
	if code := relay.exitCode(); code != 1 || !strings.Contains(relay.log.String(), "exiting at once") {
		t.Errorf("exit code %d, want 1 and a word of why", code)
	}
}
