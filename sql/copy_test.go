package sql_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// migrate returns the lines of progress.
func migrate(t *testing.T, conn *pgx.Conn, schema string) (told string) {
	t.Helper()
	if err := sql.Migrate(t.Context(), conn, schema, func(line string) { told += line + "\n" }); err != nil {
		t.Fatal(err)
	}
	return told
}

// dump returns the output of pg_dump for a schema. It has no privileges, like that of most tools for tenants.
func dump(t *testing.T, conn *pgx.Conn, schema string) string {
	t.Helper()
	text, err := stacktest.PostgresCommand(t, "pg_dump", "--no-acl", "--schema="+schema, conn.Config().ConnString()).Output()
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func restore(t *testing.T, conn *pgx.Conn, dump string) {
	t.Helper()
	psql := stacktest.PostgresCommand(t, "psql", "--no-psqlrc", "-1", "-v", "ON_ERROR_STOP=1", conn.Config().ConnString())
	psql.Stdin = strings.NewReader(dump)
	if out, err := psql.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// Each case makes the schema tenant from the schema template.
func TestCopyWorksOrIsRefusedUntilItIsRepaired(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		copy        func(t *testing.T, conn *pgx.Conn)
		needsRepair bool
	}{
		"the name is replaced everywhere": {func(t *testing.T, conn *pgx.Conn) {
			restore(t, conn, strings.ReplaceAll(dump(t, conn, "template"), "template", "tenant"))
		}, false},
		"only the unquoted name before a dot is replaced": {func(t *testing.T, conn *pgx.Conn) {
			restore(t, conn, strings.NewReplacer("SCHEMA template", "SCHEMA tenant", "template.", "tenant.").Replace(dump(t, conn, "template")))
		}, false},
		"the template has the copy's name during the dump": {func(t *testing.T, conn *pgx.Conn) {
			exec(t, conn, "alter schema template rename to tenant")
			text := dump(t, conn, "tenant")
			exec(t, conn, "alter schema tenant rename to template")
			restore(t, conn, text)
		}, true},
		"renamed, and a new outbox gets the old name": {func(t *testing.T, conn *pgx.Conn) {
			exec(t, conn, "select template.enqueue('a', '1', 'e', '{}'); delete from template.events") // the session now has plans for the old name
			exec(t, conn, "alter schema template rename to tenant")
			migrate(t, conn, "template")
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			conn := open(t, stacktest.NewDatabase(t))
			migrate(t, conn, "template")
			test.copy(t, conn)
			if test.needsRepair {
				_, readErr := sql.ReadVersion(t.Context(), conn, "tenant")
				_, enqueueErr := conn.Exec(t.Context(), "select tenant.enqueue('a', '1', 'e', '{}')")
				_, updateErr := conn.Exec(t.Context(), `insert into tenant.events (aggregate_type, aggregate_id, event_type, payload)
					values ('a', '1', 'e', '{}'); update tenant.events set status = 'DISCARDED'`) // a trigger would change the template's row
				_, cancelErr := conn.Exec(t.Context(), "select tenant.cancel(gen_random_uuid())")
				for _, err := range []error{readErr, enqueueErr, updateErr, cancelErr} {
					if err == nil || !strings.Contains(err.Error(), "copied or renamed") || !strings.Contains(err.Error(), "outbox-relay migrate") {
						t.Errorf("before the repair: %v", err)
					}
				}
				if told := migrate(t, conn, "tenant"); !strings.Contains(told, "repaired") {
					t.Error(told)
				}
				if one[bool](t, conn, "select has_function_privilege('public', 'tenant.pause'::regproc, 'execute')") {
					t.Error("every role may pause the repaired outbox")
				}
			}
			checkWorksAlone(t, conn, test.needsRepair)
			if told := migrate(t, conn, "tenant"); !strings.Contains(told, "up to date") {
				t.Error(told)
			}
		})
	}
}

// checkWorksAlone checks that the schema tenant works like a new outbox, and leaves the schema template alone.
func checkWorksAlone(t *testing.T, conn *pgx.Conn, wasRepaired bool) {
	t.Helper()
	if _, err := sql.ReadVersion(t.Context(), conn, "tenant"); err != nil {
		t.Error(err)
	}
	checkFunctions(t, conn, "tenant")
	received := listen(t, conn.Config().ConnString())
	exec(t, conn, "begin; select template.enqueue('a', '1', 'e', '{}')")
	if wasRepaired { // its trigger still has the template's flag, so one transaction would notify only the first of them
		exec(t, conn, "commit; begin")
	}
	exec(t, conn, "select tenant.enqueue('a', '1', 'e', '{}'); commit")
	exec(t, conn, "select tenant.pause(null, 'why'), tenant.resume(null, 'why'), tenant.first_seen('c', gen_random_uuid())")
	if got := received(); !slices.Equal(got, []string{"template", "tenant", "tenant"}) {
		t.Errorf("notifies %q", got)
	}
	const rows = "select concat_ws(' ', (select count(*) from $.events), (select count(*) from $.audit), (select count(*) from $.inbox))"
	for schema, want := range map[string]string{"template": "1 0 0", "tenant": "1 2 1"} {
		if got := one[string](t, conn, strings.ReplaceAll(rows, "$", schema)); got != want {
			t.Errorf("%s has %s rows in events, audit and inbox, want %s", schema, got, want)
		}
	}
}

// The names need quotes, and the later ones look like parts of the statements that a repair has to find.
func TestRenamedOutboxKeepsItsEventsAndGrants(t *testing.T) {
	t.Parallel()
	conn, from := migrated(t), "outbox"
	exec(t, conn, insert+"; grant execute on function outbox.pause to pg_monitor")
	for i, to := range []string{"Outbox", "order", "begin", `it's "a" \`, "create function x.events from public;", "outbox"} {
		name := pgx.Identifier{to}.Sanitize()
		exec(t, conn, "alter schema "+pgx.Identifier{from}.Sanitize()+" rename to "+name)
		if told := migrate(t, conn, to); !strings.Contains(told, "repaired") {
			t.Error(told)
		}
		if _, err := sql.ReadVersion(t.Context(), conn, to); err != nil {
			t.Error(err)
		}
		exec(t, conn, "select "+name+".enqueue('a', '1', 'e', '{}')")
		if n := one[int](t, conn, "select count(*) from "+name+".events"); n != i+2 {
			t.Errorf("%s has %d events", name, n)
		}
		from = to
	}
	if !one[bool](t, conn, "select has_function_privilege('pg_monitor', 'outbox.pause'::regproc, 'execute')") {
		t.Error("the grant is lost")
	}
}

// This build would replace the functions by older ones.
func TestNewerSchemaIsNotRepaired(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	exec(t, conn, laterMigration()+"alter schema outbox rename to tenant")
	if err := sql.Migrate(t.Context(), conn, "tenant", nil); err == nil || !strings.Contains(err.Error(), "only a build that knows its version") {
		t.Error(err)
	}
}

func TestKeywordsAreQuoted(t *testing.T) {
	t.Parallel()
	for _, word := range one[[]string](t, open(t, stacktest.NewDatabase(t)), "select array_agg(word) from pg_get_keywords() where catcode <> 'U'") {
		if sql.QuoteName(word) == word {
			t.Errorf("%s is missing in the list of keywords", word)
		}
	}
}
