package integration_test

import (
	"context"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// What a relay logs about the ownership of its outbox.
const (
	ownsOutbox   = "this relay owns the outbox"
	standingBy   = "standing by: another relay owns the outbox"
	gaveUpOutbox = "this relay has given up the outbox"
	lostOutbox   = "this relay has lost the outbox"
)

// owns waits until the relay owns the outbox.
func (p *process) owns() *process {
	p.tb.Helper()
	stacktest.Eventually(p.tb, "the relay owns the outbox", func() bool { return p.metric("outbox_owner") == 1 })
	return p
}

// standsBy waits until a relay that has never been the owner has seen another one, and is ready to replace it.
func (p *process) standsBy() *process {
	p.tb.Helper()
	return p.standsByAfter(0)
}

// standsByAfter is standsBy for a relay that has been the owner so many times.
func (p *process) standsByAfter(terms int) *process {
	p.tb.Helper()
	stacktest.Eventually(p.tb, "the relay stands by", func() bool {
		wantOwners(terms, p)
		return p.timesLogged(standingBy) > 0 && p.metric("outbox_owner") == 0
	})
	return p.ready()
}

// timesLogged returns the number of lines with this message.
func (p *process) timesLogged(message string) int {
	return strings.Count(p.log.String(), `"msg":"`+message+`"`)
}

// ownerAndStandby starts two relays.
func (o *outbox) ownerAndStandby(flags ...string) (owner, standby *process) {
	o.tb.Helper()
	return o.relay(flags...).ready().owns(), o.relay(flags...).standsBy()
}

func TestOneRelayWorksAndTheOthersStandBy(t *testing.T) {
	repeatIfStalled(func(t *testing.T) {
		o := newOutbox(t)
		c := o.consume()
		l := newLedger()
		var relays []*process
		for range 4 {
			relays = append(relays, o.relay("--batch-size=50", noScan))
		}
		for _, r := range relays {
			r.ready()
		}
		o.writers(l, 8, func(ctx context.Context, w *writer) error {
			for range 100 {
				err := w.write(ctx, transaction{events: 1 + rand.IntN(9), business: lasting(rand.N(2 * time.Millisecond)), rollback: rand.IntN(10) == 0})
				if err != nil {
					return err
				}
			}
			return nil
		})()
		duplicates := o.reconcile(l, c)
		wantOwners(1, relays...)
		if duplicates != 0 {
			t.Errorf("%d of %d events came twice though all relays live", duplicates, l.count())
		}
		owners := 0
		for _, r := range relays {
			if r.metric("outbox_owner") == 1 {
				owners++
				wantOwners(1, relays...)
				r.logged(ownsOutbox)
				o.eventually("the owner has counted all events", func() bool { return r.metric("outbox_published_total") == float64(l.count()) })
				continue
			}
			r.standsBy()
			if claims := r.metric("outbox_claim_seconds_count"); claims != 0 || r.timesLogged(standingBy) != 1 {
				maybeStalled(t, "a standby has run %v claims, and logged:\n%s", claims, tail(r.log.String(), 10))
			}
		}
		if owners != 1 {
			t.Errorf("%d relays own the outbox", owners)
		}
	})(t)
}

// A statement of the owner takes much longer than a silent owner would be given, and more events wait meanwhile.
func TestOwnerWithASlowStatementKeepsTheOutbox(t *testing.T) {
	t.Parallel()
	for statement, status := range map[string]string{"claim": "PUBLISHING", "mark": "PUBLISHED"} {
		t.Run(statement, repeatIfStalled(func(t *testing.T) {
			o := newOutbox(t)
			c, l := o.consume(), newLedger()
			held := o.holdUpdatesTo(status)
			o.insert(l, "slow", 1)
			_, standby := o.ownerAndStandby(longLease...)
			held.await(0)
			o.insert(l, "behind it", 1)
			held.await(7 * time.Second)
			held.release()
			repeats := o.reconcile(l, c)
			wantOwners(0, standby)
			if repeats != 0 {
				t.Errorf("%d events came twice", repeats)
			}
		}))
	}
}

// Without notifications nobody can ask an idle owner for a sign of life. If a relay that has lost the outbox demanded one, two idle relays
// would take turns for ever. The test plays the new owner.
func TestRelayThatHasLostTheOutboxLeavesItToAnIdleOwner(t *testing.T) {
	repeatIfStalled(func(t *testing.T) {
		o := newOutbox(t)
		relay := o.relay("--wake=none", "--scan-interval=500ms").ready().owns()
		relay.signal(syscall.SIGSTOP)
		o.eventually("its statements have ended", func() bool {
			return o.count("select count(*) from pg_stat_activity where datname = current_database() and state = 'active'") == 1
		})
		o.exec(`update outbox.owner set term = 1, instance = 'idle'
		returning setval('outbox.heartbeat', (date_part('epoch', now() + interval '1 hour') * 1000)::bigint)`)
		relay.signal(syscall.SIGCONT)
		relay.standsByAfter(1)
		time.Sleep(4 * time.Second) // longer than an owner may be silent after a notification
		wantOwners(1, relay)
	})(t)
}

// The time for which a relay waits for RabbitMQ is not a silence of the owner.
func TestRelayThatGetsRabbitMQLateStandsBy(t *testing.T) {
	repeatIfStalled(func(t *testing.T) {
		o := newOutbox(t)
		o.relay(noScan).ready().owns()
		broker := stacktest.NewProxy(t, o.amqpURL)
		broker.Cut()
		late := o.via(o.databaseURL, broker.URL).relay(noScan)
		late.notReady("broker")
		time.Sleep(3 * time.Second) // longer than an owner may be silent
		broker.Resume(t)
		late.standsBy()
	})(t)
}

// Any login can take any advisory lock. This one takes all that the project uses. That may delay events until the scan, but stops nothing.
func TestAdvisoryLocksStopNoRelay(t *testing.T) {
	repeatIfStalled(func(t *testing.T) {
		o := newOutbox(t)
		c, l := o.consume(), newLedger()
		intruder := o.connect()
		_, err := intruder.Exec(t.Context(), `select pg_advisory_lock(hashtextextended('outbox', 1)),
		pg_advisory_lock(x'6f757463'::int, 'outbox.commits'::regclass::oid::int), pg_advisory_lock((x'6f75746e'::bigint << 32) + n)
		from generate_series(0, 3) n`)
		must(t, err)
		owner, standby := o.ownerAndStandby("--scan-interval=500ms")
		o.insert(l, "first", 10)
		o.reconcile(l, c)
		o.eventually("the relays hold no advisory lock that a login could take first", func() bool {
			return o.count(`select count(*) from pg_locks join pg_stat_activity using (pid)
			where locktype = 'advisory' and datname = current_database() and pid <> $1`, intruder.PgConn().PID()) == 0
		})
		owner.kill()
		o.insert(l, "second", 10)
		o.reconcile(l, c)
		standby.stop()
	})(t)
}
