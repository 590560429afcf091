package integration_test

import (
	"context"
	"net/url"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// The primary dies in a burst and a synchronous standby is promoted: the relay, which has both in its URL, finds the new
// primary by itself, and what was committed is not lost.
//
//test:slow starts a primary and a standby
func TestFailOverToAStandby(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	first, second := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true}), stacktest.StartServers(t, stack.Options{NoRabbitMQ: true})
	o := newOutboxAt(t, first.DatabaseURL, "outbox")
	o.migrate()
	must(t, second.MakeStandbyOf(ctx, first))
	o.pool.Reset()
	o.exec("alter system set synchronous_standby_names = '*'")
	o.exec("select pg_reload_conf()")
	o.eventually("a synchronous standby", func() bool {
		return o.count("select count(*) from pg_stat_replication where sync_state = 'sync'") == 1
	})

	c, l := o.consumeDurably(o.amqpURL), newLedger()
	relay := o.via(eitherOf(t, first.DatabaseURL, second.DatabaseURL), o.amqpURL).relay(hasty...).ready()
	o.insert(l, "steady", 500)
	o.reconcile(l, c)
	o.insert(l, "burst", 3000)
	o.eventually("the burst flows", func() bool { return c.events() > 700 })
	must(t, first.Postgres.Kill())
	relay.notReady("database")

	promoted := newOutboxAt(t, second.DatabaseURL, "outbox")
	promoted.exec("select pg_promote()")
	promoted.insert(l, "after", 500)
	promoted.eventually("every committed event consumed", func() bool { return c.events() >= l.count() })
	relay.ready()
	promoted.insert(l, "notified", 1)
	promoted.reconcile(l, c)
	relay.stop()
}

// The first host of the URL stops answering. The timeouts for connecting and for claims are longer than the test may take.
func TestFirstHostIsFrozen(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	first, second := stacktest.NewProxy(t, o.databaseURL), stacktest.NewProxy(t, o.databaseURL)
	both := o.via(eitherOf(t, first.URL, second.URL)+"&connect_timeout=3600", o.amqpURL)
	c, l := o.consume(), newLedger()
	second.Cut()
	relay := both.relay("--lease=1h", "--scan-interval=200ms").ready()
	first.Stall()
	second.Resume(t)
	o.insert(l, "running", 10)
	o.reconcile(l, c)
	relay.ready().stop()

	relay = both.relay(noScan).ready()
	o.insert(l, "started", 10)
	o.reconcile(l, c)
	for _, command := range []string{"status", "migrate"} {
		if code, said := both.run(command); code != 0 {
			t.Errorf("%s: exit code %d and %s", command, code, said)
		}
	}
	if _, said := both.run(append([]string{"doctor"}, o.flags()...)...); !strings.Contains(said, "a test notification arrived") {
		t.Errorf("doctor: %s", said)
	}
	relay.stop()
}

// eitherOf is a URL of whichever of both servers takes writes.
func eitherOf(t *testing.T, servers ...string) string {
	t.Helper()
	var either *url.URL
	for _, s := range servers {
		u, err := url.Parse(s)
		must(t, err)
		if either == nil {
			either = u
			continue
		}
		either.Host += "," + u.Host
	}
	either.RawQuery += "&target_session_attrs=read-write"
	return either.String()
}
