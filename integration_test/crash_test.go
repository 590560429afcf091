package integration_test

import (
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// Each kill hits the relay wherever it is: after a claim, after a send, after a confirm, within a mark.
func TestKilledRelayLosesNothingAndRepeatsNoMoreThanWasInFlight(t *testing.T) {
	t.Parallel()
	const kills, inFlight = 10, 4 * 50
	o := newOutbox(t)
	c := o.consume()
	l := newLedger()
	run := func() *process { return o.relay(append([]string{"--batch-size=50"}, longLease...)...) }

	relay := run().ready()
	stop := o.stream(l, 4, 30*time.Millisecond)
	for range kills {
		seen := c.events()
		moment := seen + 1 + rand.IntN(300)
		o.eventually("the stream flows", func() bool { return c.events() > moment })
		relay.kill()
		relay = run()
	}
	relay.ready()
	stop()
	duplicates := o.reconcile(l, c)
	t.Logf("%d events, %d kills, %d came twice", l.count(), kills, duplicates)
	if duplicates > kills*inFlight {
		t.Errorf("%d repeats, more than the %d that can have been in flight", duplicates, kills*inFlight)
	}
	o.noAttemptSpent()
	relay.stop()
}

// PostgreSQL crashes after it has saved a claim, but before it has saved the marks. The events then look as if they were still in flight, with
// a lease that outlasts the test. Behind the pooler the relay sleeps through the crash, so that none of its connections fails.
//
//test:slow needs PgBouncer, and restarts PostgreSQL
func TestCrashOfPostgreSQLThatLosesMarks(t *testing.T) {
	t.Parallel()
	for name, isHidden := range map[string]bool{"direct": false, "hidden by a pooler": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			servers := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true})
			o := newOutboxAt(t, servers.DatabaseURL, "outbox")
			o.exec("alter system set autovacuum = off") // because its commits would save the marks, too
			o.exec("select pg_reload_conf()")
			o.migrate()
			c, l := o.consume(), newLedger()
			o.insert(l, "marked in vain", oneClaim)
			way, flags := o, longLease
			if isHidden {
				way, flags = o.behindPooler(""), slices.Concat(longLease, []string{"--wake=none", "--scan-interval=1s"})
			}
			relay := way.withVariables("OUTBOX_FAILPOINT=confirmed", "OUTBOX_FAILPOINT_SIGNAL=STOP").relay(flags...)
			relay.suspended()
			o.exec("checkpoint")
			o.suspendWALWriter()
			relay.signal(syscall.SIGCONT)
			o.allPublished()

			relay.signal(syscall.SIGSTOP)
			must(t, servers.Postgres.Kill())
			must(t, servers.Postgres.Start(t.Context()))
			o.pool.Reset()
			if n := o.count("select count(*) from outbox.events where status = 'PUBLISHING'"); n != oneClaim {
				t.Fatalf("the crash has lost %d marks, want %d", n, oneClaim)
			}
			relay.signal(syscall.SIGCONT)
			o.eventually("each event comes twice", func() bool { return c.messages() == 2*oneClaim })
			o.insert(l, "later", 1)
			o.reconcile(l, c)
			o.noAttemptSpent()
			relay.stop()
		})
	}
}

// suspendWALWriter suspends the process that saves asynchronous commits. The server has to be the test's own.
func (o *outbox) suspendWALWriter() {
	o.tb.Helper()
	const idleWriter = "select coalesce(max(pid), 0) from pg_stat_activity where wait_event = 'WalWriterMain'"
	o.eventually("the WAL writer is suspended while it holds no lock", func() bool {
		pid := o.count(idleWriter)
		if pid == 0 {
			return false
		}
		must(o.tb, syscall.Kill(pid, syscall.SIGSTOP))
		stack.AwaitSuspended(pid)
		if o.count(idleWriter) == pid {
			return true
		}
		must(o.tb, syscall.Kill(pid, syscall.SIGCONT))
		return false
	})
}
