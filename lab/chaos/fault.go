package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// fault is a kind of fault. Its random details are chosen before it begins.
type fault struct {
	kind   string
	target target
	cost   cost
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
	everything // no other fault happens at the same time
)

// faultEnv is what a fault can use to do its work.
type faultEnv struct {
	*harness
	outbox  *outbox // for faults of one table, one vhost or one PostgreSQL server
	impact  *impact
	isAlone bool                             // whether the episode has no other fault
	logf    func(format string, args ...any) // writes a line about this fault to the timeline
}

// hits records that the fault is about to stop, kill or freeze the slot's relay.
func (f *faultEnv) hits(b *slot) { f.impact.relayPIDs = append(f.impact.relayPIDs, b.relay.PID()) }

// queuesFull is the only fault of RabbitMQ that costs no relay its connection.
const queuesFull = "broker queues full"

var faults = []fault{
	{"relay killed", relays, oneWindow, killRelay(pickAny)},
	{"owner killed", relays, oneWindow, killRelay(pickOwner)},
	{"all relays killed", relays, oneWindow, killAllRelays},
	{"relay frozen", relays, onlyDelay, freezeRelay(pickAny, 2*lease)},
	{"owner frozen briefly", relays, onlyDelay, freezeRelay(pickOwner, 3*time.Second)},
	{"owner frozen until it is replaced", relays, onlyDelay, freezeOwnerUntilReplaced},
	{"owner stopped", relays, onlyDelay, stopOwner},
	{"relay leaves or joins", relays, onlyDelay, addOrRemoveRelay},
	{"broker killed", broker, oneWindow, restartBroker(true)},
	{"broker stopped", broker, oneWindow, restartBroker(false)},
	{"broker frozen", broker, oneWindow, freezeBroker},
	{"broker memory alarm", broker, oneWindow, raiseMemoryAlarm},
	{"broker connections closed", brokerLinks, oneWindow, closeConnections},
	{"broker links cut", brokerLinks, oneWindow, breakProxies(toBroker, (*stack.Proxy).Cut)},
	{"broker links stalled", brokerLinks, oneWindow, breakProxies(toBroker, (*stack.Proxy).Stall)},
	{"broker links forgotten", brokerLinks, oneWindow, breakProxies(toBroker, (*stack.Proxy).StallOpen)},
	{"broker forbids publishing", brokerLinks, oneWindow, forbidPublishing},
	{"broker exchange deleted", brokerLinks, cost{windows: 1, failsAttempts: true}, deleteExchange},
	{queuesFull, brokerLinks, oneWindow, limitQueues},
	{"database killed", database, lostMarks, restartDatabase(true)},
	{"database restarted", database, oneWindow, restartDatabase(false)},
	{"database frozen", database, oneWindow, freezeDatabase},
	{"database table locked", database, oneWindow, lockTable},
	{"database read-only", database, oneWindow, makeReadOnly},
	{"database refuses connections", databaseLinks, oneWindow, limitConnections},
	{"database backends terminated", databaseLinks, oneWindow, terminateBackends},
	{"database links cut", databaseLinks, oneWindow, breakProxies(toDatabase, (*stack.Proxy).Cut)},
	{"database links stalled", databaseLinks, oneWindow, breakProxies(toDatabase, (*stack.Proxy).Stall)},
	{"database links forgotten", databaseLinks, oneWindow, breakProxies(toDatabase, (*stack.Proxy).StallOpen)},
	{"listener stalled", databaseLinks, onlyDelay, breakProxies(toDatabase, (*stack.Proxy).StallListeners)},
	{"events paused", pauses, onlyDelay, pauseEvents},
}

// clusterFaults are additional faults of a RabbitMQ cluster. They stop only one node at a time.
var clusterFaults = []fault{
	{"broker node killed", broker, oneWindow, killNode},
	{"broker nodes restarted one by one", broker, cost{windows: 3}, upgradeNodes},
}

func toBroker(b *slot, _ *outbox) proxies   { return b.rabbitmq }
func toDatabase(b *slot, o *outbox) proxies { return proxies{b.postgres[o.server]} }

func (f *faultEnv) postgres() *stack.Server { return f.databases[f.outbox.server].Postgres }

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }

func randomBetween(r *rand.Rand, least, most time.Duration) time.Duration {
	return least + randomUpTo(r, most-least)
}

// restart kills or stops a server, and starts it again after a random time of at most longest. A starved server may not stop or start in
// time. That is no fault of the relay, so restart then kills it, and tries again.
func (f *faultEnv) restart(ctx context.Context, r *rand.Rand, server *stack.Server, kill bool, longest time.Duration) (err error) {
	away := randomUpTo(r, longest)
	f.logf("process %d ends (kill -9: %t), %s away", server.PID(), kill, away)
	if !kill {
		if err := server.Stop(ctx); err != nil {
			f.logf("it is killed instead: %v", err)
		}
	}
	if err := server.Kill(); err != nil {
		return err
	}
	_ = kit.Sleep(ctx, away)
	for range 3 {
		if err = server.Start(ctx); err == nil || ctx.Err() != nil {
			break
		}
		f.logf("it has not started: %v", err)
	}
	return err
}

func restartBroker(kill bool) func(context.Context, *faultEnv, *rand.Rand) error {
	return func(ctx context.Context, f *faultEnv, r *rand.Rand) error {
		return f.restart(ctx, r, f.servers.RabbitMQ, kill, 8*time.Second)
	}
}

func killNode(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	node := pick(r, f.servers.Nodes)
	f.logf("node %s", node.Name)
	return f.restart(ctx, r, node.Server, true, 15*time.Second)
}

// upgradeNodes restarts all RabbitMQ nodes one after another, as in a rolling upgrade.
func upgradeNodes(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	for _, node := range f.servers.Nodes {
		f.logf("node %s", node.Name)
		if err := f.restart(ctx, r, node.Server, false, 3*time.Second); err != nil {
			return err
		}
	}
	return nil
}

// freezable is a server or a relay.
type freezable interface {
	Freeze() error
	Thaw() error
}

func freeze(ctx context.Context, process freezable, length time.Duration) error {
	if err := process.Freeze(); err != nil {
		return err
	}
	_ = kit.Sleep(ctx, length)
	return process.Thaw()
}

func freezeBroker(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	frozen := randomBetween(r, 500*time.Millisecond, 12*time.Second)
	f.logf("broker frozen for %s", frozen)
	return freeze(ctx, f.servers.RabbitMQ, frozen)
}

func raiseMemoryAlarm(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	lasting := randomBetween(r, time.Second, 15*time.Second)
	f.logf("broker memory alarm for %s", lasting)
	if err := f.servers.SetMemoryAlarm(ctx, true); err != nil {
		return err
	}
	_ = kit.Sleep(ctx, lasting)
	return f.servers.SetMemoryAlarm(ctx, false)
}

func closeConnections(ctx context.Context, f *faultEnv, _ *rand.Rand) error {
	f.logf("broker connections closed by an operator")
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	_, err := f.servers.Rabbitmqctl(ctx, "close_all_connections", "--global", "chaos")
	f.attempt(err)
	return nil
}

func restartDatabase(kill bool) func(context.Context, *faultEnv, *rand.Rand) error {
	return func(ctx context.Context, f *faultEnv, r *rand.Rand) error {
		return f.restart(ctx, r, f.postgres(), kill, 2*lease)
	}
}

func freezeDatabase(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	frozen := randomBetween(r, 500*time.Millisecond, 2*lease)
	f.logf("database frozen for %s", frozen)
	return freeze(ctx, f.postgres(), frozen)
}

func lockTable(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	held := randomBetween(r, 500*time.Millisecond, 2*lease)
	f.logf("table locked for %s", held)
	lock := fmt.Sprintf("lock table events in access exclusive mode; select pg_sleep(%f)", held.Seconds())
	f.attempt(kit.Exec(ctx, f.outbox.databaseURL, "begin", lock, "rollback"))
	return nil
}

// terminateBackends terminates a random part of the relays' sessions, or of all sessions.
func terminateBackends(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	who, share := pick(r, []string{"outbox-relay", ""}), pick(r, []float64{0.3, 1})
	f.logf("backends of %q terminated, each with a chance of %g", who, share)
	f.attempt(kit.Exec(ctx, f.outbox.databaseURL, fmt.Sprintf(`select pg_terminate_backend(pid) from pg_stat_activity
		where pid <> pg_backend_pid() and backend_type = 'client backend' and starts_with(application_name, '%s') and random() < %g`, who, share)))
	return nil
}

// attempt only logs the error of something that a fault has tried, because another fault may have stopped the server.
func (f *faultEnv) attempt(err error) {
	if err != nil {
		f.logf("that has failed: %.200q", err.Error())
	}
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
		_ = kit.Sleep(ctx, lasting)
		for _, b := range hit {
			if err := link(b, f.outbox).Resume(); err != nil {
				return err
			}
		}
		return nil
	}
}
