package integration_test

import (
	"context"
	"html"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/sql"
)

// newTenants returns the outbox of tenant a, and logins for the relay and for tenant b, as in docs/setup.md.
func newTenants(t *testing.T) (a, relay, b *outbox) {
	t.Helper()
	a = newOutboxWithOwnServer(t, "tenant_a")
	for _, tenant := range []string{"a", "b"} {
		a.inSchema("tenant_" + tenant).migrate()
		grants, err := sql.TenantGrantStatements("tenant_"+tenant, tenant)
		must(t, err)
		a.exec(grants)
	}
	return a, a.via(a.as("relay", "outbox_relay"), a.amqpURL).inSchema("tenant_*"), a.via(a.as("b", "outbox_writer_b"), a.amqpURL)
}

// wantNone fails if a message contains any of the parts.
func wantNone(t *testing.T, message string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if strings.Contains(message, part) {
			t.Errorf("%q in:\n%s", part, message)
		}
	}
}

// The relay's role may not use these schemas, because nobody has run the grants for them.
func TestSchemaOfTheApplicationIsOnlyNotMigrated(t *testing.T) {
	t.Parallel()
	o, limited, _ := newTenants(t)
	o.exec("create schema tenant_new; create table tenant_new.orders (); create schema tenant_shop; create table tenant_shop.events ()")
	relay := limited.relay()
	said := ""
	for _, schema := range []string{"tenant_new", "tenant_shop"} {
		relay.says("outbox can't be served: the others go on", schema, "it is not migrated")
		for _, command := range []string{"doctor", "status"} {
			_, output := limited.run(command, "--schema=tenant_*", "--outbox="+schema)
			said += find(t, "(?s).*it is not migrated.*", output)
		}
	}
	wantNone(t, said+relay.log.String(), "drop the", "cannot scan", "on table tenant_shop.events")

	o.exec("alter table tenant_b.events rename to renamed")
	_, said = o.run("doctor", "--schema=tenant_b")
	wantNone(t, find(t, "(?s).*rename it back.*", said), "drop the", "cannot scan")
}

func TestAdviceOfThePageHelpsAndOpensNothing(t *testing.T) {
	t.Parallel()
	o, limited, b := newTenants(t)
	relay := limited.relay()
	const audit = "/ui/outboxes/tenant_a/audit"
	var page string
	o.eventually("the page lacks a privilege", func() bool {
		_, page = relay.answer(audit)
		return strings.Contains(page, "permission denied")
	})
	o.exec(find(t, `grant \w+ to \w+`, html.UnescapeString(page)))
	if status, page := relay.answer(audit); status != 200 {
		t.Errorf("after the advice was followed: %d %s", status, page)
	}

	// Somebody in a hurry forgets --tenant, or names the wrong one.
	wrongTenant, err := sql.TenantGrantStatements("tenant_a", "b")
	must(t, err)
	for _, grants := range []string{sql.GrantStatements("tenant_a"), wrongTenant} {
		if err := o.execWithLogin(grants); err == nil || !strings.Contains(err.Error(), "use --grants --tenant a") {
			t.Errorf("grants for another role: %v", err)
		}
	}
	if err := b.execWithLogin("select tenant_a.enqueue('a', '1', 'e', '{}')"); err == nil {
		t.Error("a tenant can write to the outbox of another")
	}
}

func TestRelayWithTheLoginOfAServiceIsToldToUseItsOwn(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	owner := o.relay()
	owner.says(ownsOutbox)
	role, databaseURL := o.login()
	o.exec("revoke all on all tables in schema outbox from " + role + "; grant insert on outbox.events to " + role)
	standby := o.via(databaseURL, o.amqpURL).relay()
	standby.says("waiting for the database", "use the relay's own login", "grant outbox_relay to")
	o.hasProblem("a relay has logged in as " + role)
	wantNone(t, standby.log.String()+o.problems(), "grant update", "grant select")

	standby.stop()
	o.relay()
	o.isWellWith(2)
	o.takesOverFrom(owner, c)
}

func TestLoginThatPosesAsARelayIsGrantedNothing(t *testing.T) {
	t.Parallel()
	o, _, b := newTenants(t)
	o.exec("alter table tenant_a.events enable row level security")
	config, err := pgx.ParseConfig(b.databaseURL)
	must(t, err)
	config.RuntimeParams["application_name"] = sql.ApplicationName("tenant_a", "impostor")
	conn, err := pgx.ConnectConfig(t.Context(), config)
	must(t, err)
	defer func() { _ = conn.Close(context.Background()) }()
	for _, command := range []string{"doctor", "status"} {
		_, said := o.run(command, "--schema=tenant_a")
		wantNone(t, find(t, "(?s).*impostor.*", said), `to "b"`, "disable row level security")
	}
}
