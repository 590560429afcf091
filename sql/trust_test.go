package sql_test

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/sql"
)

// beginWithRoles begins a transaction that is never committed, because roles belong to the whole server. It returns a function that executes
// statements, in which $tenant, $relay and $platform stand for new roles.
func beginWithRoles(t *testing.T, conn *pgx.Conn) (run func(statements string)) {
	t.Helper()
	id := strings.ToLower(rand.Text())
	names := strings.NewReplacer("$tenant", "tenant_"+id, "$relay", "relay_"+id, "$platform", "platform_"+id, "$database", conn.Config().Database)
	run = func(statements string) {
		t.Helper()
		exec(t, conn, names.Replace(statements))
	}
	run("begin; create role $tenant; create role $relay; create role $platform")
	return run
}

func TestRoleWithoutPrivilegesCanNotGetAnOutboxSkipped(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	run := beginWithRoles(t, conn)
	run("set role $tenant")
	for _, statement := range []string{
		"alter default privileges in schema outbox grant select on tables to public",
		"create function pg_temp.f(n regnamespace default 'outbox') returns int language sql as 'select 1'",
		"create temporary view v as select 'outbox'::regnamespace is null as is_null",
		"create domain pg_temp.d as oid check (value <> 'outbox'::regnamespace)",
	} {
		run("savepoint before;" + statement)
		run("reset role")
		if err := sql.CheckMatch(t.Context(), conn, "outbox"); err != nil {
			t.Errorf("%s: %v", statement, err)
		}
		run("rollback to before")
	}

	run("reset role")
	for _, statement := range []string{
		"create table outbox.mine (); alter table outbox.mine owner to $tenant",
		"alter function outbox.extend_timeline owner to $tenant",
		"create operator outbox.=== (function = int4eq, leftarg = int, rightarg = int); alter operator outbox.=== (int, int) owner to $tenant",
	} {
		run("savepoint before;" + statement)
		if err := sql.CheckMatch(t.Context(), conn, "outbox"); err == nil || !strings.Contains(err.Error(), "owns objects in schema outbox") {
			t.Errorf("%s: %v", statement, err)
		}
		run("rollback to before")
	}
}

// The role of relays belongs to the whole server, so a tenant's code must not run with it, even in the tenant's own database.
func TestTenantIsNotTrustedForOwningTheDatabase(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	run := beginWithRoles(t, conn)
	run("create role outbox_writer_$tenant role $tenant admin $platform") // since PostgreSQL 16, the creator of a role gets ADMIN OPTION
	for _, test := range []struct {
		name, setUp string
		isTrusted   bool
	}{
		{"the platform owns all", "alter database $database owner to $platform; alter view outbox.schema_version owner to $platform", true},
		{"the tenant owns all", "alter database $database owner to $tenant; alter view outbox.schema_version owner to $tenant", false},
		{"a superuser owns the outbox in the tenant's database", "alter database $database owner to $tenant", true},
	} {
		run("savepoint before;" + test.setUp + "; set role $relay")
		if err := sql.CheckOwner(t.Context(), conn, "outbox"); (err == nil) != test.isTrusted {
			t.Errorf("%s: %v", test.name, err)
		}
		run("rollback to before")
	}
}
