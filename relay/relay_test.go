package relay_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/relay"
	"github.com/outbox-relay/outbox-relay/sql"
)

// values returns the values of a counter or a gauge, in the order of their labels.
func values(registry *prometheus.Registry, name string) (found []float64) {
	for _, family := range must(registry.Gather()) {
		if family.GetName() == name {
			for _, m := range family.Metric {
				found = append(found, m.GetCounter().GetValue()+m.GetGauge().GetValue())
			}
		}
	}
	return found
}

func TestTwoRelaysInOneProcess(t *testing.T) {
	t.Parallel()
	s, registry := newShop(t), prometheus.NewRegistry()
	s.migrate("second")
	relayFor := func(schema string) *relay.Relay {
		c := s.config()
		c.Schema = schema
		return newRelay(t, relay.Options{Registerer: prometheus.WrapRegistererWith(prometheus.Labels{"outbox": schema}, registry)}, c)
	}
	publish := func(schema string, want ...float64) {
		s.enqueue(schema)
		stacktest.Await(t, s.messages, "a message")
		stacktest.Eventually(t, "it is counted", func() bool { return slices.Equal(values(registry, "outbox_published_total"), want) })
	}
	stop := start(t, relayFor("outbox"))
	start(t, relayFor("second"))
	publish("outbox", 1, 0)
	if err := relayFor("outbox").Run(t.Context()); err == nil || !strings.Contains(err.Error(), "Registerer") {
		t.Errorf("a relay with the same labels as another: %v", err)
	}
	publish("second", 1, 1)
	stop()
	publish("second", 2)
	start(t, relayFor("outbox"))
	publish("outbox", 1, 2)
}

func TestCallersConnectionsAndConfigDoNotChange(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	c := s.config()
	conn := c.Database.ConnConfig
	conn.RuntimeParams["application_name"], conn.RuntimeParams["synchronous_commit"] = "shop", "on"
	conn.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	conn.OnNotification = func(*pgconn.PgConn, *pgconn.Notification) { t.Error("the caller got a notification of the relay") }
	var dialed, prepared atomic.Bool
	conn.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		dialed.Store(true)
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	conn.AfterConnect = func(context.Context, *pgconn.PgConn) error { prepared.Store(true); return nil }
	describe := func() string { return fmt.Sprintf("%+v %+v", c.Database, conn) }
	before := describe()

	start(t, newRelay(t, relay.Options{}, c))
	s.enqueue("outbox")
	stacktest.Await(t, s.messages, "a message")
	if !dialed.Load() || !prepared.Load() {
		t.Error("the relay has not called DialFunc or AfterConnect")
	}
	if after := describe(); after != before {
		t.Errorf("before: %s\nafter:  %s", before, after)
	}
	pool := must(pgxpool.NewWithConfig(t.Context(), c.Database))
	defer pool.Close()
	var settings string
	check(pool.QueryRow(t.Context(), "select current_setting('application_name') || ' ' || current_setting('synchronous_commit')").Scan(&settings))
	if settings != "shop on" {
		t.Errorf("the caller's connection has the settings %q", settings)
	}
}

func TestBeforeAndAfterRun(t *testing.T) {
	t.Parallel()
	c, registry := newShop(t).config(), prometheus.NewRegistry()
	starts := 0
	options := relay.Options{Registerer: registry, OnStart: func() { starts++ }}
	r := newRelay(t, options, c)
	if r.Health().Ready {
		t.Error("ready before Run")
	}
	r.SetScanInterval("", time.Minute)
	stop := start(t, r)
	if got := values(registry, "outbox_scan_interval_seconds"); !slices.Equal(got, []float64{60}) {
		t.Errorf("the scan interval is %v", got)
	}
	stop()
	if r.Health().Ready || r.Run(t.Context()) == nil {
		t.Error("the relay is ready after Run, or runs a second time")
	}

	c.Schema = "missing"
	err := newRelay(t, options, c).Run(t.Context())
	if _, ok := errors.AsType[*sql.SchemaError](err); !ok || starts != 1 {
		t.Errorf("without an outbox: %v; OnStart was called %d times in all", err, starts)
	}
}
