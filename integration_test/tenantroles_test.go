package integration_test

import (
	"strings"
	"testing"
)

// A new customer gets the schema name of an earlier one, whose roles still exist.
//
//test:slow starts a PostgreSQL of its own, and a dozen processes
func TestNewOutboxDoesNotGetTheRolesOfAnEarlierOne(t *testing.T) {
	t.Parallel()
	o := newOutboxWithOwnServer(t, "tenant_a")
	grant := func(schema string) error {
		t.Helper()
		_, statements := o.run("migrate", "--schema=tenant_*", "--outbox="+schema, "--grants")
		return o.execWithLogin(statements)
	}
	wantRefusal := func(err error, cure string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), cure) {
			t.Fatalf("want a refusal with %q, got %v", cure, err)
		}
	}
	o.migrate()
	must(t, grant("tenant_a"))
	earlier := o.via(o.as("earlier", "outbox_writer_tenant_a"), o.amqpURL)
	must(t, grant("tenant_a")) // as after each upgrade

	o.exec("alter schema tenant_a rename to tenant_b")
	o.inSchema("tenant_b").migrate()
	o.migrate()
	wantRefusal(grant("tenant_a"), "belongs to the outbox in schema tenant_b: if that was renamed, rename its two roles")
	o.exec("alter role outbox_writer_tenant_a rename to outbox_writer_tenant_b")
	o.exec("alter role outbox_consumer_tenant_a rename to outbox_consumer_tenant_b")
	must(t, grant("tenant_a"))
	must(t, grant("tenant_b"))
	must(t, earlier.execWithLogin("select tenant_b.enqueue('a', '1', 'e', '{}')"))
	wantRefusal(earlier.execWithLogin("select tenant_a.enqueue('a', '1', 'e', '{}')"), "permission denied")

	o.exec("drop schema tenant_b cascade")
	o.inSchema("tenant_b").migrate()
	wantRefusal(grant("tenant_b"), "use --grants --tenant tenant_b")
	_, statements := o.run("migrate", "--schema=tenant_b", "--grants", "--tenant=tenant_b")
	must(t, o.execWithLogin(statements))
	must(t, grant("tenant_b"))
}
