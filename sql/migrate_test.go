package sql_test

import (
	"context"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestMigrateWaitsItsTurnAndWritersDoNotWaitForIt(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t)
	conn := open(t, url)
	if err := sql.Migrate(t.Context(), conn, "outbox", nil); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done, told := make(chan error, 1), make(chan string, 1)
	holder, late := open(t, url), open(t, url)
	exec(t, holder, "select pg_advisory_lock(hashtextextended('outbox', 1))") // as another migration does
	go func() { done <- sql.Migrate(ctx, late, "outbox", func(line string) { told <- line }) }()
	if line := <-told; line != "waiting for another migration to end" {
		t.Error(line)
	}
	exec(t, conn, insert)
	select {
	case err := <-done:
		t.Fatalf("did not wait for the other migration: %v", err)
	default:
	}
	cancel()
	if err := <-done; err == nil || !strings.Contains(err.Error(), "other migrations") {
		t.Errorf("ended with %v", err)
	}
}

func TestTableOfAnotherProgramIsLeftAlone(t *testing.T) {
	t.Parallel()
	conn := open(t, stacktest.NewDatabase(t))
	exec(t, conn, "create schema outbox; create table outbox.events ()")
	if err := sql.Migrate(t.Context(), conn, "outbox", nil); err == nil || !strings.Contains(err.Error(), "choose another --schema") {
		t.Error(err)
	}
	if n := one[int](t, conn, "select count(*) from pg_class where relnamespace = 'outbox'::regnamespace"); n != 1 {
		t.Errorf("the schema has %d relations", n)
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
