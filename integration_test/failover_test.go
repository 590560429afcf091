package integration_test

import (
	"context"
	"net/url"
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
	relay := o.via(eitherOf(t, first, second), o.amqpURL).relay(hasty...).ready()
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
	relay.asleep(promoted)
	promoted.insert(l, "rung", 1)
	promoted.reconcile(l, c)
	relay.stop()
}

// eitherOf is a URL of whichever of both servers takes writes.
func eitherOf(t *testing.T, servers ...*stack.Stack) string {
	t.Helper()
	var either *url.URL
	for _, s := range servers {
		u, err := url.Parse(s.DatabaseURL)
		must(t, err)
		if either == nil {
			either = u
			continue
		}
		either.Host += "," + u.Host
	}
	either.RawQuery += "&target_session_attrs=read-write&connect_timeout=3"
	return either.String()
}
