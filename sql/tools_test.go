package sql_test

import (
	"fmt"
	"os"
	osexec "os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// migrationTool returns the command that applies text as the user's migration with this number. It keeps its files in dir.
type migrationTool func(t *testing.T, url, dir string, number int, text string) *osexec.Cmd

func TestPrintedMigrationsInPsql(t *testing.T) {
	t.Parallel()
	checkMigrationTool(t, func(t *testing.T, url, _ string, _ int, text string) *osexec.Cmd {
		cmd := stacktest.PostgresCommand(t, "psql", "--no-psqlrc", "-1", "-v", "ON_ERROR_STOP=1", url)
		cmd.Stdin = strings.NewReader(text)
		return cmd
	})
}

//test:slow builds goose and golang-migrate
func TestPrintedMigrationsInGooseAndGolangMigrate(t *testing.T) {
	t.Parallel()
	const onlyPostgres = "-tags=postgres,no_clickhouse,no_libsql,no_mssql,no_mysql,no_sqlite3,no_vertica,no_ydb"
	bin := t.TempDir()
	build := osexec.CommandContext(t.Context(), "go", "-C", "../tools/migrators", "build", onlyPostgres, "-ldflags=-w", "-o", bin, "tool")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	write := func(t *testing.T, file, text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Run("goose", func(t *testing.T) {
		checkMigrationTool(t, func(t *testing.T, url, dir string, number int, text string) *osexec.Cmd {
			write(t, fmt.Sprintf("%s/%d_outbox.sql", dir, number), "-- +goose Up\n-- +goose StatementBegin\n"+text+"-- +goose StatementEnd\n")
			return osexec.CommandContext(t.Context(), filepath.Join(bin, "goose"), "-dir", dir, "postgres", url, "up")
		})
	})
	t.Run("golang-migrate", func(t *testing.T) {
		checkMigrationTool(t, func(t *testing.T, url, dir string, number int, text string) *osexec.Cmd {
			write(t, fmt.Sprintf("%s/%d_outbox.up.sql", dir, number), text)
			return osexec.CommandContext(t.Context(), filepath.Join(bin, "migrate"), "-path", dir, "-database", url, "up")
		})
	})
}

// checkMigrationTool lets a tool install the schema, upgrade it, and roll it back after an error.
func checkMigrationTool(t *testing.T, tool migrationTool) {
	var printed strings.Builder
	if err := sql.PrintMigrations(&printed, "outbox"); err != nil {
		t.Fatal(err)
	}
	url, dir := stacktest.NewDatabase(t), t.TempDir()
	conn := open(t, url)
	for i, step := range []struct {
		text    string
		version int32
	}{
		{printed.String() + "create table orders ();\n" + insert + ";\n", sql.Version()}, // the table needs the tool's search_path
		{printed.String() + laterMigration(), sql.Version() + 1},
		{printed.String() + laterMigration() + "drop table orders;\n", sql.Version() + 1},
	} {
		if out, err := tool(t, url, dir, i+1, step.text).CombinedOutput(); err != nil || strings.Contains(string(out), "WARNING") {
			t.Fatalf("migration %d: %v\n%.2000s", i+1, err, out)
		}
		if version, err := sql.ReadVersion(t.Context(), conn, "outbox"); version != step.version {
			t.Fatalf("after migration %d: version %d, %v", i+1, version, err)
		}
	}
	if n := one[int](t, conn, "select count(*) from outbox.events where later is null"); n != 1 {
		t.Errorf("%d events after the upgrade, want 1", n)
	}
	checkFunctions(t, conn, "outbox") // doctor would report it if the tool had altered them

	exec(t, conn, "drop schema outbox cascade")
	out, err := tool(t, url, dir, 4, "create table orders ();\n"+printed.String()+"select 1 / 0;\n").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "division by zero") {
		t.Fatalf("the migration with an error: %v\n%.2000s", err, out)
	}
	if one[bool](t, conn, "select to_regclass('orders') is not null or to_regnamespace('outbox') is not null") {
		t.Error("a part of the failed migration was committed")
	}
}

// laterMigration returns a migration that a later build might print.
func laterMigration() string {
	return sql.MigrationStatement("outbox", sql.Version()+1, time.Minute, fmt.Sprintf(`alter table outbox.events add later text;
		create or replace view outbox.schema_version as select %d as version, 1 as oldest_relay;`, sql.Version()+1))
}

// By default psql continues after an error.
func TestMigrationNeedsTheEarlierOnes(t *testing.T) {
	t.Parallel()
	_, err := open(t, stacktest.NewDatabase(t)).Exec(t.Context(), laterMigration())
	if err == nil || !strings.Contains(err.Error(), "has version 0: apply the migrations before") {
		t.Error(err)
	}
}
