package integration_test

import (
	"context"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// A team follows docs/tenants.md, with an owner that is no superuser. The test has its own server, because roles belong to the whole server.
//
//test:slow starts a PostgreSQL of its own, and dozens of processes
func TestTenantsCanUseOnlyTheirOwnOutbox(t *testing.T) {
	t.Parallel()
	server := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true})
	platform := newOutboxAt(t, server.DatabaseURL, "outbox")
	platform.exec("create role owner login createrole createdb")
	platform.exec("create database shop owner owner")
	o := newOutboxAt(t, strings.Replace(server.DatabaseURL, "/postgres?", "/shop?", 1), "outbox")
	o.exchange = "outbox"
	page := newPage(t, "../docs/tenants.md", o.databaseURL, o.amqpURL)
	page.blocks["relay"] = strings.Replace(page.blocks["relay"], "amqp://relay:relay-secret", "amqp://"+mustParse(t, o.amqpURL).User.String(), 1)
	next := o.mailbox()

	page.run("tenants")
	page.run("logins")
	page.run("copy")
	page.start("relay")
	page.run("event")
	if m := next(); m.RoutingKey != "acme_outbox.order.placed" || m.Headers["x-outbox"] != "acme_outbox" {
		t.Errorf("routing key %s, headers %v", m.RoutingKey, m.Headers)
	}
	o.exec("insert into globex_outbox.events (aggregate_type, aggregate_id, event_type, payload, status) values ('a', '1', 'e', '{}', 'DEAD')")
	page.run("operate")
	page.run("upgrade")

	page.run("database")
	checkTenantWithADatabase(t, o)

	o.migrateWithRoles()
	o.mustRun("migrate", "--schema=named")
	_, grants := o.run("migrate", "--schema=named", "--grants", "--tenant=a")
	o.exec(grants)
	logins := map[string]string{ // by schema
		"outbox":         o.as("shop", "outbox_writer, outbox_consumer"),
		"initech_outbox": o.as("initech", "outbox_writer_initech_outbox, outbox_consumer_initech_outbox"),
		"named":          o.as("a", "outbox_writer_a, outbox_consumer_a"),
	}
	for _, tenant := range []string{"acme", "globex"} {
		login := mustParse(t, o.databaseURL)
		login.User = url.UserPassword(tenant, tenant+"-secret")
		logins[tenant+"_outbox"] = login.String()
	}
	for own, login := range logins {
		conn, err := pgx.Connect(t.Context(), login)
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

	for _, schema := range []string{"acme_outbox", "globex_outbox", "initech_outbox"} {
		o.inSchema(schema).allPublished()
	}
}

// checkTenantWithADatabase checks that the tenant umbrella can produce events, but can put no code where the relay would run it.
func checkTenantWithADatabase(t *testing.T, o *outbox) {
	t.Helper()
	login := mustParse(t, o.databaseURL)
	login.User = url.UserPassword("umbrella", "umbrella-secret")
	login.Path = "/umbrella"
	tenant := o.via(login.String(), o.amqpURL)
	must(t, tenant.execWithLogin("create table app.orders (); select outbox.enqueue('a', '1', 'e', '{}')"))
	for _, statement := range []string{
		"create or replace view outbox.schema_version as select 2 as version, 1 as oldest_relay",
		"create trigger t before update on outbox.events for each row execute function suppress_redundant_updates_trigger()",
		"alter schema outbox rename to old",
		"create schema another_outbox",
	} {
		if err := tenant.execWithLogin(statement); sql.ErrorCode(err) != "42501" { // insufficient_privilege
			t.Errorf("the tenant in its database: %s: %v", statement, err)
		}
	}
}
