package relay_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/relay"
	"github.com/outbox-relay/outbox-relay/scanner"
)

func (s *shop) exec(statement string, args ...any) {
	must(s.pool.Exec(context.Background(), statement, args...))
}

// sessions returns the number of the relay's sessions that meet a condition.
func (s *shop) sessions(condition string) (n int) {
	check(s.pool.QueryRow(context.Background(), `select count(*) from pg_stat_activity
		where datname = current_database() and application_name like 'outbox-relay %' and `+condition).Scan(&n))
	return n
}

// expectFrom waits for the next message, which must come from the outbox with the given name.
func (s *shop) expectFrom(t *testing.T, name string) {
	t.Helper()
	if got := stacktest.Await(t, s.messages, "a message from "+name).Headers["x-outbox"]; got != name {
		t.Fatalf("a message from %v, want one from %s", got, name)
	}
}

func awaitNotReady(t *testing.T, r *relay.Relay, names ...string) {
	t.Helper()
	stacktest.Eventually(t, fmt.Sprint("the relay is ready, except for ", names), func() bool {
		h := r.Health()
		return h.Ready && slices.Equal(slices.Sorted(maps.Keys(h.NotReady)), names)
	})
}

func TestPatternFollowsTenantsThatComeAndGo(t *testing.T) {
	t.Parallel()
	s, registry := newShop(t), prometheus.NewRegistry()
	s.migrate("tenantxa") // _ is no wildcard
	s.enqueue("tenantxa")
	c := s.config()
	c.Schema, c.ScanInterval, c.Grace = "tenant_*", 100*time.Millisecond, time.Second
	r := newRelay(t, relay.Options{Registerer: registry}, c)
	start(t, r)

	s.migrate("tenant_a")
	s.exec(`insert into tenant_a.events (aggregate_type, aggregate_id, event_type, payload, routing_key, headers)
		values ('order', '1', 'order.created', '{}', $1, '{"x-outbox": "tenant_b"}')`, s.queue)
	s.expectFrom(t, "tenant_a")
	for range 2 {
		s.exec("create schema tenant_b")
		stacktest.Eventually(t, "the new schema is reported", func() bool { return strings.Contains(r.Health().NotReady["tenant_b"], "migrate") })
		awaitNotReady(t, r, "tenant_b")
		if got := values(registry, "outbox_ready"); !slices.Equal(got, []float64{1, 1, 0}) { // the pattern and the two tenants
			t.Errorf("outbox_ready is %v", got)
		}
		s.migrate("tenant_b")
		s.enqueue("tenant_b")
		s.expectFrom(t, "tenant_b")
		stacktest.Eventually(t, "both tenants have gauges, and status finds the relay", func() bool {
			return len(values(registry, "outbox_held_keys")) == 2 && len(must(admin.ConnectedRelays(t.Context(), s.pool, "tenant_b"))) == 1
		})
		s.exec("drop schema tenant_b cascade")
		stacktest.Eventually(t, "the tenant is gone", func() bool { return len(r.Outboxes()) == 1 && len(values(registry, "outbox_published_total")) == 1 })
	}
	if relays := must(admin.ConnectedRelays(t.Context(), s.pool, "tenantxa")); len(relays) > 0 {
		t.Errorf("an outbox that does not match has the relays %v", relays)
	}
}

func TestListWithAServerThatDoesNotAnswer(t *testing.T) {
	t.Parallel()
	eu, us := newShop(t), newShop(t)
	eu.migrate("outbox_2")
	proxy := stacktest.NewProxy(t, us.pool.Config().ConnString())
	proxy.Stall()
	rest := eu.config()
	direct, far := rest, rest
	rest.Name, rest.Schema = "rest", "outbox*"
	direct.Name, direct.Exchange, direct.ExchangeType = "eu", "", ""
	far.Name, far.Database, far.RoutingKey = "us", must(pgxpool.ParseConfig(proxy.URL)), `{{if eq .Outbox "us"}}`+us.queue+"{{end}}"
	us.enqueue("outbox")
	us.exec("update outbox.events set routing_key = null")
	r := newRelay(t, relay.Options{}, rest, direct, far)
	start(t, r)
	awaitNotReady(t, r, "us")
	if n := len(r.Outboxes()); n != 3 {
		t.Errorf("the outboxes are %v", r.Outboxes())
	}
	eu.enqueue("outbox")
	eu.expectFrom(t, "eu")
	eu.enqueue("outbox_2")
	eu.expectFrom(t, "rest.outbox_2")
	proxy.Resume(t)
	us.expectFrom(t, "us")
	awaitNotReady(t, r)
}

// More outboxes are locked than the pool has connections.
//
//test:slow waits for the timeout of a claim
func TestLockedOutboxesLeaveConnectionsForOthers(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	locked := s.addTenants(scanner.MinConns + 2)
	c := s.config()
	c.Schema = "outbox*"
	r := newRelay(t, relay.Options{}, c)
	start(t, r)
	awaitNotReady(t, r)
	tx := must(s.pool.Begin(t.Context()))
	defer func() { _ = tx.Rollback(context.Background()) }()
	must(tx.Exec(t.Context(), "lock "+strings.Join(locked, ".events, ")+".events"))
	awaitNotReady(t, r, locked...)
	if reason := r.Health().NotReady[locked[0]]; !strings.Contains(reason, "locked the table") {
		t.Errorf("the reason is %q", reason)
	}
	// All locked outboxes have just begun new claims, and repeat them quickly during the first second. So the samples span five seconds.
	const samples = 100
	waiting := 0
	nextSample := time.Tick(5 * time.Second / samples)
	for range samples {
		<-nextSample
		s.enqueue("outbox")
		s.expectFrom(t, "outbox")
		waiting += s.sessions("wait_event = 'relation'")
	}
	// The claim, the scan and the pruning of each outbox wait for a tenth of the time, which makes three connections. Without pauses
	// between their attempts they would use all.
	if waiting > samples*scanner.MinConns*3/4 {
		t.Errorf("on average %d connections wait for a lock", waiting/samples)
	}
	check(tx.Rollback(t.Context()))
	awaitNotReady(t, r)
}
