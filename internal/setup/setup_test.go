package setup_test

import (
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// A statement sees the catalogs as of its snapshot, but functions such as pg_get_triggerdef see the present, and return null for an object
// that has just been dropped. The old snapshot of this test makes that race certain.
func TestCheckWhileTheSchemaIsDropped(t *testing.T) {
	ctx, url := t.Context(), stacktest.NewDatabase(t)
	relay, owner := stacktest.Connect(t, url), stacktest.Connect(t, url)
	if err := sql.Migrate(ctx, owner, "outbox", nil); err != nil {
		t.Fatal(err)
	}
	stacktest.Exec(t, relay, "begin isolation level repeatable read; select 1")
	stacktest.Exec(t, owner, "drop schema outbox cascade")
	findings, err := setup.Check(ctx, relay, "outbox", true)
	if err != nil || len(findings) == 0 {
		t.Errorf("findings %v, error %v", findings, err)
	}
}
