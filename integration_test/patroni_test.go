package integration_test

import (
	"context"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// One relay with default settings lives through three fail-overs while events flow. No event is lost, each key keeps its order, and no
// attempt is spent. The times are only logged.
//
//test:slow needs Patroni and etcd, and waits twice until the leader's lock expires
func TestPatroniFailOver(t *testing.T) {
	t.Parallel()
	cluster, err := stack.StartPatroni(t.Context())
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(cluster.Logs())
		}
		must(t, cluster.Close())
	})
	a, b := cluster.Nodes[0], cluster.Nodes[1]
	_, err = newPool(t, a, "postgres").Exec(t.Context(), "create database shop")
	must(t, err)
	o := newOutboxAt(t, nodeURL(a, "shop"), "outbox")
	o.migrate()
	o = o.via(documentedURL(t, a, b), o.amqpURL)
	o.variables = []string{"PGUSER=postgres"}
	f := &failOvers{outbox: o, ledger: newLedger(), consumer: o.consume(), relay: o.relay().ready()}

	f.endure("switchover", a, b, func(ctx context.Context) {
		for ctx.Err() == nil && a.SwitchOver(ctx, b) != nil { // Patroni refuses if the standby answers too slowly
			time.Sleep(time.Second)
		}
	})
	check := func(err error) {
		if err != nil {
			t.Error(err)
		}
	}
	f.endure("kill", b, a, func(context.Context) { check(b.Kill()) })
	must(t, b.Start(t.Context()))
	f.endure("freeze", a, b, func(context.Context) { check(a.Freeze()) })

	if code, said := o.run("status"); code != 0 {
		t.Errorf("status while the first host is frozen: exit code %d and %s", code, said)
	}
	f.relay.stop()
}

// documentedURL returns the URL that the docs give for fail-overs, with the addresses of a and b.
func documentedURL(tb testing.TB, a, b *stack.PatroniNode) string {
	tb.Helper()
	page, err := os.ReadFile("../docs/operations.md")
	must(tb, err)
	found := regexp.MustCompile("postgres://a,b/[^`\\s]+").Find(page)
	if found == nil {
		tb.Fatal("the docs have no URL with two hosts")
	}
	return strings.Replace(string(found), "a,b", a.Address+","+b.Address, 1)
}

// nodeURL returns a URL that works only while the node is the primary.
func nodeURL(n *stack.PatroniNode, database string) string {
	return "postgres://postgres@" + n.Address + "/" + database + "?sslmode=disable&target_session_attrs=read-write"
}

// newPool waits until the node is the primary, and returns a pool that is closed with the test.
func newPool(tb testing.TB, n *stack.PatroniNode, database string) *pgxpool.Pool {
	tb.Helper()
	pool, err := pgxpool.New(tb.Context(), nodeURL(n, database))
	must(tb, err)
	tb.Cleanup(pool.Close)
	stacktest.Eventually(tb, n.Address+" is the primary", func() bool { return pool.Ping(tb.Context()) == nil })
	return pool
}

// failOverKeys is the number of ordering keys. The key of an event is its number modulo failOverKeys.
const failOverKeys = 10

// failOvers is the state of TestPatroniFailOver.
type failOvers struct {
	*outbox
	ledger   *ledger
	consumer *consumer
	relay    *process
	ids      []uuid.UUID // by the events' numbers; the last ones may not be committed yet
}

// endure calls fault on another goroutine while events are written to the leader, and checks all events after the standby was promoted.
func (f *failOvers) endure(name string, leader, standby *stack.PatroniNode, fault func(context.Context)) {
	t := f.tb
	f.eventually("a synchronous standby", func() bool { return standby.IsSynchronousStandby(t.Context()) })
	conn, err := pgx.Connect(t.Context(), nodeURL(leader, "shop"))
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var goroutines sync.WaitGroup
	stop := func() { cancel(); goroutines.Wait() }
	defer stop()
	before := f.ledger.count()
	goroutines.Go(func() {
		defer func() { _ = conn.Close(ctx) }()
		for tick := time.Tick(20 * time.Millisecond); f.writeToEachKey(ctx, conn) == nil; {
			<-tick
		}
	})
	f.eventually("events flow", func() bool { return f.consumer.events() > before+500 })
	goroutines.Go(func() { fault(ctx) })

	f.pool = newPool(t, standby, "shop")
	reachable := time.Now()
	stop()
	must(t, f.pool.AcquireFunc(t.Context(), func(c *pgxpool.Conn) error {
		if err := f.writeToEachKey(t.Context(), c.Conn()); err != nil { // repeats the write that has failed
			return err
		}
		return f.writeToEachKey(t.Context(), c.Conn())
	}))
	written := time.Since(reachable)
	f.eventually("events flow again", func() bool {
		return slices.ContainsFunc(f.firstDeliveries(), reachable.Before)
	})
	flowing := time.Since(reachable)
	f.eventually("/readyz answers 200", func() bool { status, _ := f.relay.get("/readyz"); return status == http.StatusOK })
	ready := time.Since(reachable)
	repeats := f.reconcile(f.ledger, f.consumer)
	deliveries := f.firstDeliveries()
	t.Logf("%s: seconds after the new primary was reachable: first commit %.1f, events flow %.1f, ready %.1f, all keys flow %.1f; "+
		"%d repeats of %d events so far", name, written.Seconds(), flowing.Seconds(), ready.Seconds(),
		slices.MaxFunc(deliveries, time.Time.Compare).Sub(reachable).Seconds(), repeats, len(f.ids))

	for i := failOverKeys; i < len(deliveries); i++ {
		if deliveries[i].Before(deliveries[i-failOverKeys]) {
			t.Errorf("%s: event %d has overtaken event %d with the same key", name, i, i-failOverKeys)
		}
	}
	if n := f.count("select count(*) from outbox.events where attempts > 1"); n > 0 {
		t.Errorf("%s: %d events have spent an attempt", name, n)
	}
	f.relay.ready() // the listener has found the new primary, too
}

// writeToEachKey commits an event for each key. After an error it is unknown whether they were committed, so the next call repeats them.
func (f *failOvers) writeToEachKey(ctx context.Context, conn *pgx.Conn) error {
	first := f.ledger.count()
	for len(f.ids) < first+failOverKeys {
		f.ids = append(f.ids, uuid.New())
	}
	_, err := conn.Exec(ctx, `insert into outbox.events (id, aggregate_type, aggregate_id, event_type, ordering_key, payload)
		select id, 'test', n, 'test.event', n, json_build_object('number', $2 + n - 1)
		from unnest($1::uuid[]) with ordinality as e (id, n) on conflict do nothing`, f.ids[first:], first)
	if err != nil {
		return err
	}
	for i, id := range f.ids[first:] {
		f.ledger.add(f.ledger.committed, map[uuid.UUID]int{id: first + i})
	}
	return nil
}

// firstDeliveries returns when each event was first consumed, by its number; zero if it was not.
func (f *failOvers) firstDeliveries() []time.Time {
	f.consumer.mu.Lock()
	defer f.consumer.mu.Unlock()
	times := make([]time.Time, len(f.ids))
	for i, id := range f.ids {
		if deliveries := f.consumer.deliveries[id]; len(deliveries) > 0 {
			times[i] = deliveries[0].at
		}
	}
	return times
}
