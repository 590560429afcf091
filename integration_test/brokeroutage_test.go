package integration_test

import (
	"context"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

//test:slow starts a RabbitMQ of its own
func TestBrokerOutages(t *testing.T) {
	t.Parallel()
	servers := stacktest.StartServers(t, stack.Options{NoPostgres: true})
	o := newOutbox(t)
	proxy := stacktest.NewProxy(t, servers.AMQPURL)
	o = o.via(o.databaseURL, proxy.URL)
	c, l := o.consumeDurably(servers.AMQPURL), newLedger()
	// A busy machine's RabbitMQ may take many seconds to confirm what it got after an outage.
	relay := o.relay("--batch-size=100", "--lease=40s", "--confirm-timeout=30s").ready()
	eval := func(expression string) func(testing.TB) {
		return func(t testing.TB) {
			_, err := servers.Rabbitmqctl(context.Background(), "--quiet", "eval", expression)
			must(t, err)
		}
	}
	memoryAlarm := func(on bool) func(testing.TB) {
		return func(t testing.TB) { must(t, servers.SetMemoryAlarm(context.Background(), on)) }
	}
	start := func(t testing.TB) { must(t, servers.RabbitMQ.Start(context.Background())) }
	o.endure(t, "broker", relay, l, c, []outage{
		{name: "stopped", begin: func(t testing.TB) { must(t, servers.RabbitMQ.Stop(context.Background())) }, end: start, writable: true},
		{name: "killed", begin: func(t testing.TB) { must(t, servers.RabbitMQ.Kill()) }, end: start, writable: true},
		{
			name: "memory alarm", begin: memoryAlarm(true), end: memoryAlarm(false), alarm: true, writable: true,
		},
		{
			name: "disk alarm", begin: eval("ok = rabbit_disk_monitor:set_disk_free_limit(1000000000000000)."),
			end: eval("ok = rabbit_disk_monitor:set_disk_free_limit(50000000)."), alarm: true, writable: true,
		},
		{
			name: "connections closed by an operator", begin: eval(`ok = rabbit_networking:close_all_connections("maintenance").`),
			end: func(testing.TB) {}, brief: true, writable: true,
		},
		{name: "port refuses", begin: func(testing.TB) { proxy.Cut() }, end: proxy.Resume, writable: true},
		{name: "stalled", begin: func(testing.TB) { proxy.Stall() }, end: proxy.Resume, writable: true},
	})
	relay.stop()
}
