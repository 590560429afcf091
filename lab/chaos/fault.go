package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

// fault is a kind of fault. Its random details are chosen before it begins.
type fault struct {
	kind            string
	target          target
	mayFailAttempts bool // relays may die or look dead, so that attempts count as failed
	// inject causes the fault, and returns when it is over: when the server answers again, the process continues, or the proxy forwards.
	inject func(ctx context.Context, f *faultEnv, r *rand.Rand) error
}

// target is the part of the system that a fault affects. Two faults at the same time have different targets.
type target int

const (
	relays target = iota
	broker
	database
	brokerLinks
	databaseLinks
	pauses
)

// faultEnv is what a fault can use to do its work.
type faultEnv struct {
	*harness
	outbox *outbox                          // for faults of one table, one vhost or one PostgreSQL server
	logf   func(format string, args ...any) // writes a line about this fault to the timeline
}

var faults = []fault{
	{"relay killed", relays, true, killRelay},
	{"all relays killed", relays, true, killAllRelays},
	{"relay frozen within its lease", relays, false, freezeRelay(200*time.Millisecond, lease/2)},
	{"relay frozen beyond its lease", relays, true, freezeRelay(lease+time.Second, 2*lease)},
	{"relay stopped", relays, false, stopRelay},
	{"relay leaves or joins", relays, false, addOrRemoveRelay},
	{"broker killed", broker, false, restartBroker(true)},
	{"broker stopped", broker, false, restartBroker(false)},
	{"broker frozen", broker, false, freezeBroker},
	{"broker memory alarm", broker, false, raiseMemoryAlarm},
	{"broker connections closed", brokerLinks, false, closeConnections},
	{"broker links cut", brokerLinks, false, breakProxies(toBroker, (*stack.Proxy).Cut)},
	{"broker links stalled", brokerLinks, false, breakProxies(toBroker, (*stack.Proxy).Stall)},
	{"broker links forgotten", brokerLinks, false, breakProxies(toBroker, (*stack.Proxy).StallOpen)},
	{"broker forbids publishing", brokerLinks, false, forbidPublishing},
	{"broker exchange deleted", brokerLinks, true, deleteExchange},
	{"broker queues full", brokerLinks, false, limitQueues},
	{"database killed", database, false, restartDatabase(true)},
	{"database restarted", database, false, restartDatabase(false)},
	{"database frozen", database, true, freezeDatabase},
	{"database table locked", database, true, lockTable},
	{"database read-only", database, false, makeReadOnly},
	{"database refuses connections", databaseLinks, true, limitConnections},
	{"database backends terminated", databaseLinks, true, terminateBackends},
	{"database links cut", databaseLinks, true, breakProxies(toDatabase, (*stack.Proxy).Cut)},
	{"database links stalled", databaseLinks, true, breakProxies(toDatabase, (*stack.Proxy).Stall)},
	{"database links forgotten", databaseLinks, true, breakProxies(toDatabase, (*stack.Proxy).StallOpen)},
	{"listener stalled", databaseLinks, false, breakProxies(toDatabase, (*stack.Proxy).StallListeners)},
	{"events paused", pauses, false, pauseEvents},
}

// clusterFaults are additional faults of a RabbitMQ cluster. They stop only one node at a time.
var clusterFaults = []fault{
	{"broker node killed", broker, false, killNode},
	{"broker nodes restarted one by one", broker, false, upgradeNodes},
}

func toBroker(b *slot, _ *outbox) proxies   { return b.rabbitmq }
func toDatabase(b *slot, o *outbox) proxies { return proxies{b.postgres[o.server]} }

func (f *faultEnv) postgres() *stack.Server { return f.databases[f.outbox.server].Postgres }

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }

func randomBetween(r *rand.Rand, least, most time.Duration) time.Duration {
	return least + randomUpTo(r, most-least)
}

func killRelay(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	b, away := pick(r, f.relayGroup.findSlots(true)), randomUpTo(r, 3*time.Second)
	f.logf("%s killed, %s away", b.relay.name, away)
	b.relay.kill()
	sleep(ctx, away)
	return f.relayGroup.start(b, r)
}

func killAllRelays(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	away := randomUpTo(r, 2*time.Second)
	f.logf("all relays killed, %s away", away)
	all := f.relayGroup.findSlots(true)
	for _, b := range all {
		b.relay.kill()
	}
	sleep(ctx, away)
	for _, b := range all {
		if err := f.relayGroup.start(b, r); err != nil {
			return err
		}
	}
	return nil
}

func freezeRelay(least, most time.Duration) func(context.Context, *faultEnv, *rand.Rand) error {
	return func(ctx context.Context, f *faultEnv, r *rand.Rand) error {
		b, frozen := pick(r, f.relayGroup.findSlots(true)), randomBetween(r, least, most)
		f.logf("%s frozen for %s", b.relay.name, frozen)
		b.relay.signal(syscall.SIGSTOP)
		sleep(ctx, frozen)
		b.relay.signal(syscall.SIGCONT)
		return nil
	}
}

func stopRelay(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	b, away := pick(r, f.relayGroup.findSlots(true)), randomUpTo(r, time.Second)
	f.stopRelay(b)
	sleep(ctx, away)
	return f.relayGroup.start(b, r)
}

func addOrRemoveRelay(_ context.Context, f *faultEnv, r *rand.Rand) error {
	there, free := f.relayGroup.findSlots(true), f.relayGroup.findSlots(false)
	if len(free) > 0 && (len(there) <= 2 || r.IntN(2) == 0) {
		b := pick(r, free)
		f.logf("relay %d joins", b.number)
		return f.relayGroup.start(b, r)
	}
	if len(there) > 2 {
		f.stopRelay(pick(r, there))
	}
	return nil
}

// stopRelay stops a relay with SIGTERM. The relay must end in time, also during another fault.
func (f *faultEnv) stopRelay(b *slot) {
	f.logf("%s stopped", b.relay.name)
	if err := b.relay.stop(stopTimeout); err != nil {
		f.addFinding("%v", err)
	}
	b.relay = nil
}

func restartBroker(kill bool) func(context.Context, *faultEnv, *rand.Rand) error {
	return func(ctx context.Context, f *faultEnv, r *rand.Rand) error {
		away := randomUpTo(r, 8*time.Second)
		f.logf("broker ends (kill -9: %t), %s away", kill, away)
		err := f.servers.RabbitMQ.Kill
		if !kill {
			err = func() error { return f.servers.RabbitMQ.Stop(ctx) }
		}
		if err := err(); err != nil {
			return err
		}
		sleep(ctx, away)
		return f.servers.RabbitMQ.Start(ctx)
	}
}

func freezeBroker(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	frozen := randomBetween(r, 500*time.Millisecond, 12*time.Second)
	f.logf("broker frozen for %s", frozen)
	if err := f.servers.RabbitMQ.Freeze(); err != nil {
		return err
	}
	sleep(ctx, frozen)
	return f.servers.RabbitMQ.Thaw()
}

func raiseMemoryAlarm(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	lasting := randomBetween(r, time.Second, 15*time.Second)
	f.logf("broker memory alarm for %s", lasting)
	if err := f.servers.SetMemoryAlarm(ctx, true); err != nil {
		return err
	}
	sleep(ctx, lasting)
	return f.servers.SetMemoryAlarm(ctx, false)
}

// closeConnections ignores errors, because another fault may have stopped RabbitMQ.
func closeConnections(ctx context.Context, f *faultEnv, _ *rand.Rand) error {
	f.logf("broker connections closed by an operator")
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	if _, err := f.servers.Rabbitmqctl(ctx, "close_all_connections", "--global", "chaos"); err != nil {
		f.logf("they were not: %.100q", err.Error())
	}
	return nil
}

func restartDatabase(kill bool) func(context.Context, *faultEnv, *rand.Rand) error {
	return func(ctx context.Context, f *faultEnv, r *rand.Rand) error {
		away := randomUpTo(r, 2*lease)
		f.logf("database ends (kill -9: %t), %s away", kill, away)
		end := f.postgres().Kill
		if !kill {
			end = func() error { return f.postgres().Stop(ctx) }
		}
		if err := end(); err != nil {
			return err
		}
		sleep(ctx, away)
		return f.postgres().Start(ctx)
	}
}

func freezeDatabase(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	frozen := randomBetween(r, 500*time.Millisecond, 2*lease)
	f.logf("database frozen for %s", frozen)
	if err := f.postgres().Freeze(); err != nil {
		return err
	}
	sleep(ctx, frozen)
	return f.postgres().Thaw()
}

func lockTable(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	held := randomBetween(r, 500*time.Millisecond, 2*lease)
	return f.onDatabase(ctx, func(conn *pgx.Conn) error {
		tx, err := conn.Begin(ctx)
		if err == nil {
			_, err = tx.Exec(ctx, "lock table events in access exclusive mode")
		}
		if err != nil {
			return err
		}
		f.logf("table locked for %s", held)
		sleep(ctx, held)
		return tx.Rollback(ctx)
	})
}

// terminateBackends terminates a random part of the relays' sessions, or of all sessions.
func terminateBackends(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	who, share := pick(r, []string{"outbox-relay", ""}), pick(r, []float64{0.3, 1})
	f.logf("backends of %q terminated, each with a chance of %g", who, share)
	return f.onDatabase(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `select pg_terminate_backend(pid) from pg_stat_activity
			where pid <> pg_backend_pid() and backend_type = 'client backend'
			and starts_with(application_name, $1) and random() < $2`, who, share)
		return err
	})
}

// onDatabase calls do with a connection to the database. It only logs errors, because another fault may have stopped the database.
func (f *faultEnv) onDatabase(ctx context.Context, do func(*pgx.Conn) error) error {
	connecting, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	conn, err := pgx.Connect(connecting, f.outbox.databaseURL)
	if err == nil {
		defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
		err = do(conn)
	}
	if err != nil {
		f.logf("the operator has no luck: %.200q", err.Error())
	}
	return ctx.Err()
}

// breakProxies returns a fault that breaks the proxies of one relay, or of all relays, and restores them after a random time.
func breakProxies(link func(*slot, *outbox) proxies, breakIt func(*stack.Proxy)) func(context.Context, *faultEnv, *rand.Rand) error {
	return func(ctx context.Context, f *faultEnv, r *rand.Rand) error {
		hit, lasting := slices.Clone(f.relayGroup.slots), randomBetween(r, 200*time.Millisecond, 15*time.Second)
		if r.IntN(2) == 0 {
			hit = []*slot{pick(r, hit)}
		}
		var who []string
		for _, b := range hit {
			who = append(who, fmt.Sprint(b.number))
			link(b, f.outbox).ForEach(breakIt)
		}
		f.logf("links of relay %s broken for %s", strings.Join(who, ", "), lasting)
		sleep(ctx, lasting)
		for _, b := range hit {
			if err := link(b, f.outbox).Resume(); err != nil {
				return err
			}
		}
		return nil
	}
}
