package sql_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestMigrateSaysForWhomItWaits(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t)
	holder, conn := open(t, url+"&application_name=other"), open(t, url)
	exec(t, holder, "select pg_advisory_lock(hashtextextended('outbox', 1))") // as another migration does
	ctx, cancel := context.WithCancel(t.Context())
	err := sql.Migrate(ctx, conn, "outbox", func(line string) {
		if strings.Contains(line, fmt.Sprintf("waiting for pid %d (other, role ", holder.PgConn().PID())) {
			cancel()
		} else if !strings.Contains(line, "applying version") {
			t.Fatal(line)
		}
	})
	if !errors.Is(err, sql.ErrLocked) {
		t.Errorf("ended with %v", err)
	}
}

// With a stricter isolation level, a migration would not see the work of the one that it has waited for.
func TestMigrationsAtOnceInASerializableDatabase(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t) + "&default_transaction_isolation=serializable"
	var all errgroup.Group
	for range 6 {
		conn := open(t, url)
		all.Go(func() error { return sql.Migrate(t.Context(), conn, "outbox", nil) })
	}
	if err := all.Wait(); err != nil {
		t.Error(err)
	}
}

func TestClashOfNamesGetsAdvice(t *testing.T) {
	t.Parallel()
	conn := open(t, stacktest.NewDatabase(t))
	for name, create := range map[string]string{
		"events":  "create table acme.events ()",
		"audit":   "create table acme.audit ()",
		"status":  "create type acme.status as enum ()",
		"uuid_v7": "create function acme.uuid_v7() returns uuid language sql as 'select null::uuid'",
		"cancel":  "create function acme.cancel(order_id integer) returns void language sql as ''",
	} {
		exec(t, conn, "drop schema if exists acme cascade; create schema acme;"+create)
		err := sql.Migrate(t.Context(), conn, "acme", nil)
		if err == nil || !strings.Contains(err.Error(), name) || !strings.Contains(err.Error(), "choose another --schema, such as acme_outbox") {
			t.Errorf("%s: %v", name, err)
		}
		if n := one[int](t, conn, "select count(*) from pg_depend where refobjid = 'acme'::regnamespace"); n != 1 {
			t.Errorf("%s: the schema has %d objects", name, n)
		}
	}
}

// An older build may run migrate after a newer one, in a rolling upgrade or after a rollback.
func TestNewerSchemaStaysAsItIs(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	exec(t, conn, "create or replace view outbox.schema_version as select 99 as version, 1 as oldest_relay")
	var told string
	if err := sql.Migrate(t.Context(), conn, "outbox", func(line string) { told += line }); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(told, "has version 99, which is newer than this program's") {
		t.Error(told)
	}
}

// Migration tools such as tern have a table with this name.
func TestSchemaVersionOfAnotherProgramIsRefused(t *testing.T) {
	t.Parallel()
	conn := open(t, stacktest.NewDatabase(t))
	exec(t, conn, "create schema outbox; create table outbox.schema_version as select 1 as version")
	_, readErr := sql.ReadVersion(t.Context(), conn, "outbox")
	for _, err := range []error{readErr, sql.Migrate(t.Context(), conn, "outbox", nil)} {
		if err == nil || !strings.Contains(err.Error(), "belongs to another program") {
			t.Error(err)
		}
	}
}

// Test tools drop all tables of a database, and some also its views. They leave the functions.
func TestMigrateNoticesDroppedTables(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	var printed strings.Builder
	if err := sql.PrintMigrations(&printed, "outbox"); err != nil {
		t.Fatal(err)
	}
	const cure = "drop schema outbox cascade"
	tables := one[string](t, conn,
		"select string_agg('outbox.' || tablename, ', ') from pg_tables where schemaname = 'outbox'")
	for _, drop := range []string{"drop table " + tables + " cascade", "drop view outbox.schema_version"} {
		exec(t, conn, drop)
		_, printedErr := conn.Exec(t.Context(), printed.String())
		for _, err := range []error{sql.Migrate(t.Context(), conn, "outbox", nil), printedErr} {
			if err == nil || !strings.Contains(err.Error(), cure) {
				t.Errorf("after %.10s: %v", drop, err)
			}
		}
	}
	exec(t, conn, cure)
	if err := sql.Migrate(t.Context(), conn, "outbox", nil); err != nil {
		t.Error(err)
	}
}
