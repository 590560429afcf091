package integration_test

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// The steps of docs/setup.md, "Roles for tenants". The test has its own server, because roles belong to the whole server.
func TestTenantsCanUseOnlyTheirOwnOutbox(t *testing.T) {
	t.Parallel()
	o := newOutboxAt(t, stacktest.StartServers(t, stack.Options{NoRabbitMQ: true}).DatabaseURL, "outbox")
	o.migrateWithRoles()
	logins := map[string]string{"outbox": o.as("shop", "outbox_writer, outbox_consumer")} // by schema
	for _, schema := range []string{"tenant_a", "tenant_b", "tenant_c"} {
		o.mustRun("migrate", "--schema="+schema)
	}
	for _, flags := range []string{"--schema=tenant_a --tenant=a", "--schema=*_b --outbox=*", "--schema=*_c"} { // * matches the same in both
		_, grants := o.run(strings.Fields("migrate --grants " + flags)...)
		o.exec(grants)
	}
	for schema, tenant := range map[string]string{"tenant_a": "a", "tenant_b": "tenant_b", "tenant_c": "tenant_c"} {
		logins[schema] = o.as(tenant, "outbox_writer_"+tenant+", outbox_consumer_"+tenant)
	}
	for own, url := range logins {
		conn, err := pgx.Connect(t.Context(), url)
		must(t, err)
		t.Cleanup(func() { _ = conn.Close(context.Background()) })
		for schema := range logins {
			for statement, isAllowed := range map[string]bool{
				"insert into $.events (aggregate_type, aggregate_id, event_type, payload) values ('a', '1', 'e', '{}')": true,

				"select $.enqueue('a', '1', 'e', '{}')":       true,
				"select $.cancel(gen_random_uuid())":          true,
				"select $.first_seen('c', gen_random_uuid())": true,
				"select $.pause(null, 'why')":                 false,
				"select from $.events":                        false,
				"delete from $.events":                        false,
			} {
				_, err := conn.Exec(t.Context(), strings.Replace(statement, "$", schema, 1))
				if (err == nil) != (isAllowed && schema == own) || err != nil && !strings.Contains(err.Error(), "permission denied") {
					t.Errorf("the login of %s in %s: %s: %v", own, schema, statement, err)
				}
			}
		}
	}

	c, relays := o.consume(), o.via(o.as("relay", "outbox_relay"), o.amqpURL)
	for schema := range logins {
		relays.schema = schema
		relays.relay().ready()
	}
	o.eventually("one login has published the events of all tenants", func() bool { return c.events() == 2*len(logins) })
}
