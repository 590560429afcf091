package sql_test

import (
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// firstVersion returns a connection to a database in which the schema outbox has version 1.
func firstVersion(t *testing.T) *pgx.Conn {
	t.Helper()
	conn := open(t, stacktest.NewDatabase(t))
	exec(t, conn, sql.MigrationStatement("outbox", 1, time.Minute, sql.MigrationBody("outbox", 1)))
	return conn
}

// checkFunctions checks that a schema has the functions of a new outbox.
func checkFunctions(t *testing.T, conn *pgx.Conn, schema string) {
	t.Helper()
	for name, body := range sql.ExpectedDefinitions(schema).Functions {
		if one[string](t, conn, "select prosrc from pg_proc where pronamespace = $1::text::regnamespace and proname = $2", schema, name) != body {
			t.Errorf("function %s is not that of a new outbox", name)
		}
	}
}

// A build works only with the schema that it knows, or a newer one. So an upgrade begins with migrate.
func TestOlderSchemaIsRefusedUntilItIsMigrated(t *testing.T) {
	t.Parallel()
	conn := firstVersion(t)
	if _, err := sql.ReadVersion(t.Context(), conn, "outbox"); err == nil || !strings.Contains(err.Error(), "run `outbox-relay migrate`") {
		t.Errorf("before the upgrade: %v", err)
	}
	if told := migrate(t, conn, "outbox"); strings.Contains(told, "version 1") || !strings.Contains(told, "applying version 2") {
		t.Error(told)
	}
	if version, err := sql.ReadVersion(t.Context(), conn, "outbox"); version != sql.Version() {
		t.Errorf("after the upgrade: version %d, %v", version, err)
	}
	checkFunctions(t, conn, "outbox")
}

// A relay for a pattern could otherwise find it in between, and skip it until its next search.
func TestNewOutboxNeverHasAnOlderVersion(t *testing.T) {
	t.Parallel()
	conn := open(t, stacktest.NewDatabase(t))
	exec(t, conn, "create schema outbox; create function outbox.require_own_name(regclass) returns void language sql as ''") // as in version 2
	if err := sql.Migrate(t.Context(), conn, "outbox", nil); err == nil {
		t.Error("the second migration has replaced a function that is not its own")
	}
	if one[bool](t, conn, "select to_regclass('outbox.events') is not null") {
		t.Error("the first migration was committed alone")
	}
}

// Relays of version 1 and their roles have to find all that they use as it was.
func TestUpgradeKeepsRowsSignaturesAndPrivileges(t *testing.T) {
	t.Parallel()
	conn := firstVersion(t)
	exec(t, conn, insert+"; grant select on outbox.schema_version to pg_monitor; grant execute on function outbox.pause to pg_monitor")
	const describe = `
		select concat_ws(' ', oid, proname, pg_get_function_arguments(oid), pg_get_function_result(oid), prosecdef, proacl)
		from pg_proc where pronamespace = 'outbox'::regnamespace
		union all
		select concat_ws(' ', oid, relname, relfilenode, relacl) from pg_class where relnamespace = 'outbox'::regnamespace`
	before := one[[]string](t, conn, "select array("+describe+")")

	var printed strings.Builder
	if err := sql.PrintMigrations(&printed, "outbox"); err != nil {
		t.Fatal(err)
	}
	const rowsRead = "select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables where relid = 'outbox.events'::regclass"
	exec(t, conn, "begin")
	readBefore := one[int](t, conn, rowsRead)
	exec(t, conn, printed.String())
	if n := one[int](t, conn, rowsRead) - readBefore; n != 0 {
		t.Errorf("the upgrade has read %d events", n)
	}
	exec(t, conn, "commit")

	if changed := one[[]string](t, conn, "select array(select unnest($1::text[]) except ("+describe+"))", before); len(changed) > 0 {
		t.Errorf("the upgrade has changed %q", changed)
	}
	if oldest := one[int](t, conn, "select oldest_relay from outbox.schema_version"); oldest != 1 {
		t.Errorf("oldest_relay is %d", oldest)
	}
}

// Otherwise the owner could not repair the outbox later, and perhaps not call the new functions.
func TestUpgradeByASuperuserLeavesAllToTheOwner(t *testing.T) {
	t.Parallel()
	conn := open(t, stacktest.NewDatabase(t))
	exec(t, conn, "create schema outbox authorization pg_database_owner; set role pg_database_owner")
	exec(t, conn, sql.MigrationStatement("outbox", 1, time.Minute, sql.MigrationBody("outbox", 1))+"reset role")
	migrate(t, conn, "outbox")
	const ofOthers = `select coalesce(string_agg(proname, ', '), '') from pg_proc
		where pronamespace = 'outbox'::regnamespace and proowner <> 'pg_database_owner'::regrole`
	if names := one[string](t, conn, ofOthers); names != "" {
		t.Errorf("these functions belong to the superuser: %s", names)
	}
}

func TestRenamedOutboxIsRepairedBeforeItsUpgrade(t *testing.T) {
	t.Parallel()
	conn := firstVersion(t)
	exec(t, conn, "alter schema outbox rename to tenant")
	migrate(t, conn, "outbox")

	var printed strings.Builder
	if err := sql.PrintMigrations(&printed, "tenant"); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Exec(t.Context(), printed.String()); err == nil || !strings.Contains(err.Error(), "copied or renamed") {
		t.Errorf("the printed migrations: %v", err)
	}
	if told := migrate(t, conn, "tenant"); !strings.Contains(told, "repaired") || !strings.Contains(told, "applying version 2") {
		t.Error(told)
	}
	checkFunctions(t, conn, "tenant")
	checkFunctions(t, conn, "outbox")
}
