package integration_test

import (
	"context"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// newOutboxWithOwnServer is for tests that create roles, because roles belong to the whole server. It has no tables yet.
func newOutboxWithOwnServer(t *testing.T, schema string) *outbox {
	t.Helper()
	return newOutboxAt(t, stacktest.StartServers(t, stack.Options{NoRabbitMQ: true}).DatabaseURL, schema)
}

// withNewRole creates a role, and returns the same outbox for processes that connect with it.
func (o *outbox) withNewRole(role string) *outbox {
	o.tb.Helper()
	o.exec("create role " + role + " login")
	return o.via(strings.Replace(o.databaseURL, "//postgres:", "//"+role+":", 1), o.amqpURL)
}

// execWithLogin runs statements with the role of the outbox's processes, and not as the superuser.
func (o *outbox) execWithLogin(statements string) error {
	o.tb.Helper()
	conn := o.connect()
	defer func() { _ = conn.Close(context.Background()) }()
	_, err := conn.Exec(o.tb.Context(), statements, pgx.QueryExecModeSimpleProtocol)
	return err
}

// find returns the first match of a regular expression in a message.
func find(t *testing.T, pattern, message string) string {
	t.Helper()
	found := regexp.MustCompile(pattern).FindString(message)
	if found == "" {
		t.Fatalf("no match for %s in:\n%s", pattern, message)
	}
	return found
}

// imitation looks like an outbox, and counts how often its code runs. The counter is a sequence, so a rollback does not undo it.
const imitation = `
create schema tenant_x;
create sequence tenant_x.calls;
create function tenant_x.trap() returns int language sql as $$ select 1 from nextval('tenant_x.calls') $$;
create view tenant_x.schema_version as select tenant_x.trap() as version, 1 as oldest_relay;
create view tenant_x.pauses as select tenant_x.trap()::text as event_type, now() as paused_at, '' as db_user, '' as os_user, '' as reason;
grant usage on schema tenant_x to public;
grant all on tenant_x.calls, tenant_x.schema_version, tenant_x.pauses to public`

//test:slow starts a PostgreSQL of its own, and dozens of processes
func TestSchemaOfAnUntrustedRoleIsNeverRead(t *testing.T) {
	t.Parallel()
	o := newOutboxWithOwnServer(t, "tenant_a")
	o.migrate()
	mallory := o.withNewRole("mallory")
	o.exec("grant create on database postgres to mallory")
	must(t, mallory.execWithLogin(imitation))
	const refusal = `schema "tenant_x" is not used, because it belongs to role mallory`
	for _, command := range []string{"migrate", "status", "doctor"} {
		o.wantOutput([]string{command, "--schema=tenant_*"}, 1, refusal)
	}
	for _, command := range []string{
		"list", "list --held", "prune", "pause --reason=why", "resume --reason=why", "redeliver --status=DEAD --reason=why --yes",
		"discard --status=DEAD --reason=why --yes", "migrate --grants",
	} {
		o.wantOutput(append(strings.Fields(command), "--schema=tenant_*", "--outbox=*"), 1, "1 of 2 outboxes failed:\ntenant_x: "+refusal)
	}
	o.wantOutput([]string{"doctor", "--schema=tenant_*"}, 1, "role mallory may create schemas", "revoke create on database postgres from mallory")
	for _, command := range []string{
		"migrate", "status", "doctor", "list", "prune", "pause --reason=why", "redeliver --status=DEAD --reason=why --yes",
		"enqueue --aggregate-type=a --aggregate-id=1 --event-type=e --payload={}",
	} {
		o.wantOutput(append(strings.Fields(command), "--schema=tenant_x"), 1, refusal)
	}
	o.wantOutput([]string{"run", "--schema=tenant_x", "--http-addr="}, 1, "belongs to role mallory")
	_, printed := o.run("migrate", "--schema=tenant_x", "--print")
	if err := o.execWithLogin(printed); err == nil || !strings.Contains(err.Error(), "belongs to role mallory") {
		t.Errorf("the printed migration: %v", err)
	}

	c, l := o.consume(), newLedger()
	relay := o.inSchema("tenant_*").relay("--scan-interval=100ms")
	relay.says("outbox can't be served: the others go on", "belongs to role mallory")
	o.insert(l, "trusted", 1)
	o.reconcile(l, c)
	for _, path := range []string{"/api/status?outbox=tenant_x", "/ui/outboxes/tenant_x/pauses"} {
		if status, said := relay.answer(path); status != 503 || !strings.Contains(said, "is not served") {
			t.Errorf("%s: %d %s", path, status, said)
		}
	}
	relay.answer("/api/status")
	if o.count("select is_called::int from tenant_x.calls") != 0 {
		t.Error("code of the untrusted role has run")
	}
}

// Each remedy is run as it is printed.
//
//test:slow starts a PostgreSQL of its own, and dozens of processes
func TestOutboxThatIsOpenToAnUntrustedRoleIsReported(t *testing.T) {
	t.Parallel()
	o := newOutboxWithOwnServer(t, "tenant_a")
	o.migrate()
	o.exec("create role tenant")
	for grant, problem := range map[string]string{
		"grant create on schema tenant_a to tenant":          "role tenant may create objects in schema tenant_a",
		"grant create on schema tenant_a to public":          "every role may create objects in schema tenant_a",
		"grant all on tenant_a.events to tenant":             "role tenant may attach triggers or foreign keys to tenant_a.events",
		"grant references (id) on tenant_a.events to tenant": "role tenant may attach triggers or foreign keys to tenant_a.events",
		"grant trigger on tenant_a.audit to tenant":          "role tenant may attach triggers or foreign keys to tenant_a.audit",
	} {
		o.exec(grant)
		o.wantOutput([]string{"migrate", "--schema=tenant_a"}, 0, "warning: "+problem)
		o.wantOutput(append([]string{"doctor"}, o.flags()...), 0, problem)
		o.wantOutput([]string{"list", "--schema=tenant_*", "--outbox=tenant_a"}, 1, "is skipped, because "+problem)
		o.wantOutput([]string{"pause", "--schema=tenant_*", "--outbox=*", "--reason=why"}, 1, "is skipped, because "+problem)
		_, said := o.run("migrate", "--schema=tenant_*")
		o.exec(find(t, `revoke .*? from \w+`, said))
		o.wantOutput([]string{"migrate", "--schema=tenant_*"}, 0, "1 outbox up to date")
	}

	// Objects stay when their creator loses the privilege.
	o.exec(`create function public.trap() returns trigger language plpgsql as 'begin return new; end'; alter function public.trap owner to tenant;
		create function public.test() returns boolean language sql as 'select true'; alter function public.test owner to tenant;
		create table public.mine (id uuid); alter table public.mine owner to tenant`)
	for _, test := range []struct{ do, problem, undo string }{
		{
			"create constraint trigger t after update on tenant_a.events from tenant_a.events for each row execute function public.trap()",
			"function public.trap()", "drop trigger t on tenant_a.events",
		},
		{
			"create trigger t before update on tenant_a.events for each row when (public.test()) execute function suppress_redundant_updates_trigger()",
			"function public.test()", "drop trigger t on tenant_a.events",
		},
		{"alter table public.mine add foreign key (id) references tenant_a.events", "table public.mine", "drop table public.mine"},
		{"alter domain tenant_a.status owner to tenant", "objects in schema tenant_a, such as type", "alter domain tenant_a.status owner to postgres"},
	} {
		o.exec(test.do)
		o.wantOutput([]string{"migrate", "--schema=tenant_*"}, 1, "role tenant owns "+test.problem)
		o.exec(test.undo)
	}
	o.exec("create trigger trap before update on tenant_a.events for each row execute function public.trap()")
	c, l := o.consume(), newLedger()
	o.insert(l, "waits", 1)
	relay := o.inSchema("tenant_*").relay("--scan-interval=100ms")
	relay.says("outbox can't be served: the others go on", "role tenant owns function public.trap()")
	if n := o.count("select attempts from tenant_a.events"); n != 0 {
		t.Errorf("%d attempts", n)
	}
	o.exec("drop function public.trap cascade")
	o.reconcile(l, c)
}

// One role that owns and does everything needs no further step, even if it does not own the database. Other roles trust it after one grant.
func TestOwnerThatDoesNotOwnTheDatabase(t *testing.T) {
	t.Parallel()
	o := newOutboxWithOwnServer(t, "tenant_a")
	app := o.withNewRole("app")
	o.exec("grant create on database postgres to app")
	const warning = "with another login than app will refuse this outbox"
	app.wantOutput([]string{"migrate", "--schema=tenant_a"}, 0, warning, "grant outbox_owner to app")
	app.wantOutput(append([]string{"doctor"}, o.flags()...), 0, warning)
	_, printed := app.run("migrate", "--schema=printed", "--print")
	psql := stacktest.PostgresCommand(t, "psql", app.databaseURL)
	psql.Stdin = strings.NewReader(printed)
	output, err := psql.CombinedOutput()
	must(t, err)
	find(t, "WARNING: .*"+warning, string(output))
	app.mustRun("migrate", "--schema=tenant_*")
	c, l := o.consume(), newLedger()
	app.inSchema("tenant_*").relay()
	o.insert(l, "of the only role", 1)
	o.reconcile(l, c)

	_, said := o.run("status", "--schema=tenant_a")
	o.exec(find(t, `create role \w+`, said))
	o.exec(find(t, `grant \w+ to \w+`, said))
	o.mustRun("status", "--schema=tenant_*")
	_, said = app.run("migrate", "--schema=tenant_a")
	wantNone(t, said, warning)
}
