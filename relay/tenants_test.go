package relay_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/relay"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// addTenants creates n more outboxes that match the pattern outbox*, and returns their schemas.
func (s *shop) addTenants(n int) (schemas []string) {
	for i := range n {
		schemas = append(schemas, fmt.Sprint("outbox_", i))
		s.migrate(schemas[i])
	}
	return schemas
}

// addUnrouted inserts n events that no queue gets. Each has a payload of more than the given size.
func (s *shop) addUnrouted(schema string, n, bytes int) {
	s.exec("insert into "+schema+`.events (aggregate_type, aggregate_id, event_type, payload, routing_key, mandatory)
		select 'order', '1', 'order.created', to_json(repeat('x', $2)), $3, false from generate_series(1, $1)`, n, bytes, s.queue+"-unbound")
}

// countEvents returns the number of events with a status in the given schemas.
func (s *shop) countEvents(status string, schemas ...string) (total int) {
	for _, schema := range schemas {
		var n int
		check(s.pool.QueryRow(context.Background(), "select count(*) from "+schema+".events where status = $1", status).Scan(&n))
		total += n
	}
	return total
}

func TestTenantsShareOneConnectionToRabbitMQ(t *testing.T) {
	t.Parallel()
	s := connectShop(stacktest.NewDatabase(t), stacktest.NewVhost(t))
	t.Cleanup(s.close)
	stacktest.Rabbitmqctl(t, "set_vhost_limits", "--vhost", must(amqp.ParseURI(s.amqpURL)).Vhost, `{"max-connections": 2}`) // one is the test's
	tenants := s.addTenants(25)
	c := s.config()
	c.Schema = "outbox_*"
	r := newRelay(t, relay.Options{}, c)
	start(t, r)
	awaitNotReady(t, r)
	for _, tenant := range tenants {
		s.enqueue(tenant)
		s.expectFrom(t, tenant)
	}
	if conn, err := amqp.Dial(s.amqpURL); err == nil {
		_ = conn.Close()
		t.Error("RabbitMQ does not limit the connections, so this test shows nothing")
	}
}

// More tenants have a backlog than the pool has connections. A trigger slows them down, so that the backlogs outlast the test.
func TestBacklogsOfTenantsDelayNoOther(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.exec("create function slow() returns trigger language plpgsql as $$ begin perform pg_sleep(0.2); return null; end $$")
	busy := s.addTenants(scanner.MinConns + 2)
	for _, tenant := range busy {
		s.addUnrouted(tenant, 2000, 0)
		s.exec("create trigger slow after update on " + tenant + ".events execute function slow()")
	}
	c := s.config()
	c.Schema, c.BatchSize, c.Grace = "outbox*", 1, time.Second
	start(t, newRelay(t, relay.Options{}, c))
	for _, tenant := range busy {
		stacktest.Eventually(t, tenant+" has begun", func() bool { return s.countEvents("PUBLISHED", tenant) > 0 })
	}
	for range 5 {
		s.enqueue("outbox")
		s.expectFrom(t, "outbox")
	}
	for _, tenant := range busy {
		if s.countEvents("PENDING", tenant) == 0 {
			t.Errorf("the events have waited for the backlog of %s", tenant)
		}
	}
}

// The events of two tenants stay in flight, because a trigger refuses their marks. They fill all the memory that the relay has for events.
func TestStuckTenantsLeaveMemoryForOthers(t *testing.T) {
	t.Parallel()
	const mebibyte = 1 << 20
	const fitting = relay.MaxBytesInFlight / mebibyte
	s := newShop(t)
	s.exec("create function refuse() returns trigger language plpgsql as $$ begin raise 'refused'; end $$")
	stuck := s.addTenants(2)
	for _, tenant := range stuck {
		s.addUnrouted(tenant, fitting, mebibyte)
		s.exec("create trigger refuse after update on " + tenant + ".events for each row when (new.status = 'PUBLISHED') execute function refuse()")
	}
	c := s.config()
	c.Schema, c.Lease = "outbox*", time.Hour
	start(t, newRelay(t, relay.Options{}, c))
	stacktest.Eventually(t, "the memory is full", func() bool { return s.countEvents("PUBLISHING", stuck...) >= fitting })

	s.addUnrouted("outbox", 3, mebibyte)
	s.addUnrouted("outbox", 1000, 100)
	s.enqueue("outbox")
	s.expectFrom(t, "outbox")
	if n := s.countEvents("PUBLISHING", stuck...); n > fitting+len(stuck) {
		t.Errorf("%d MiB are in flight, want %d and at most one more event for each tenant", n, fitting)
	}
	s.exec("drop function refuse cascade")
	stacktest.Eventually(t, "the stuck tenants go on", func() bool { return s.countEvents("PUBLISHED", stuck...) == len(stuck)*fitting })
}
