package integration_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// A quorum queue outlives the loss of a node, but rejects messages (nack) between two leaders, and goes on rejecting those of a channel
// that met it in that state. Nothing of that is an event's fault.
//
//test:slow starts a RabbitMQ cluster
func TestClusterOutages(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	servers := stacktest.StartServers(t, stack.Options{NoPostgres: true})
	must(t, servers.StartCluster(ctx))
	urls := servers.AMQPURLs()
	o := newOutbox(t)
	o = o.via(o.databaseURL, strings.Join(urls, ","))
	c, l := o.consumeDurably(urls...), newLedger()
	relay := o.relay("--max-attempts=2").ready()

	// flows waits until events that are committed from now on are consumed.
	flows := func(t *testing.T, when string) {
		t.Helper()
		began := time.Now()
		o.of(t).insert(l, "now", 10)
		o.of(t).eventually("events flow "+when, func() bool {
			return o.count("select count(*) from "+o.events+" where event_type = 'now' and status <> 'PUBLISHED'") == 0
		})
		t.Logf("events flow %s after %s", when, time.Since(began).Round(time.Millisecond))
	}
	endure := func(name string, strike func(*testing.T, *stack.Node)) {
		t.Run(name, func(t *testing.T) {
			o, mark, began := o.of(t), len(relay.log.String()), time.Now()
			leader, err := servers.Leader(ctx, c.queue)
			must(t, err)
			stop := o.stream(l, 2, 200*time.Millisecond)
			strike(t, leader)
			stop()
			duplicates := o.reconcile(l, c)
			o.noAttemptSpent()
			said := map[string]int{}
			for _, line := range relay.lines(mark) {
				t.Log(line.text)
				if line.Msg == late {
					continue
				}
				if said[line.Msg]++; said[line.Msg] > 2*len(servers.Nodes)+int(time.Since(began).Minutes()) { // some are repeated once a minute
					t.Errorf("%q was said %d times", line.Msg, said[line.Msg])
				}
			}
			t.Logf("%d events, %d were repeated so far", l.count(), duplicates)
		})
	}
	endure("leader killed", func(t *testing.T, leader *stack.Node) {
		must(t, leader.Kill())
		flows(t, "without the leader's node")
		must(t, leader.Start(ctx))
	})
	endure("nodes restarted one by one", func(t *testing.T, _ *stack.Node) {
		for _, node := range servers.Nodes {
			must(t, node.Stop(ctx))
			flows(t, "without "+node.Name)
			must(t, node.Start(ctx))
		}
	})
	relay.stop()
}
