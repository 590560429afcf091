package relay_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/relay"
)

// With this round trip, the heartbeats of the busy outboxes alone need more connections than a relay has. An event needs about
// seven statements. The limit is far above that, because a slow machine writes more heartbeats meanwhile.
//
//test:slow waits for many slow statements
func TestOverloadedRelayCatchesUp(t *testing.T) {
	t.Parallel()
	const outboxes, roundTrip, maxStatementsAnEvent = 40, 150 * time.Millisecond, 40
	s := newShop(t)
	tenants := s.addTenants(outboxes)
	proxy := stacktest.NewProxy(t, s.pool.Config().ConnString())
	var statements statementLog
	c := s.config()
	c.Schema, c.ScanInterval, c.Database = "outbox_*", time.Hour, must(pgxpool.ParseConfig(proxy.URL))
	statements.observe(c.Database.ConnConfig)
	publishOneEach := func(t *testing.T) {
		want := s.countEvents("PUBLISHED", tenants...) + outboxes
		for _, tenant := range tenants {
			s.addUnrouted(tenant, 1, 0)
		}
		stacktest.Eventually(t, "all events are PUBLISHED", func() bool {
			return s.countEvents("PUBLISHED", tenants...) == want
		})
	}
	for i, name := range []string{"alone", "with a standby"} {
		r := newRelay(t, relay.Options{}, c)
		start(t, r)
		awaitNotReady(t, r)
		publishOneEach(t) // so that the statements are prepared
		t.Run(name, func(t *testing.T) {
			proxy.SetDelay(roundTrip)
			defer proxy.SetDelay(0)
			statements.take()
			publishOneEach(t)
			n, relays := len(statements.take()), i+1
			t.Logf("%d events have needed %d statements", outboxes, n)
			if n > relays*outboxes*maxStatementsAnEvent {
				t.Error("other statements have crowded out claims and marks")
			}
		})
	}
}
