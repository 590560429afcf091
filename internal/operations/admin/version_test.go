package admin

import (
	"errors"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/sql"
)

func TestNothingIsChangedInASchemaThatIsTooNew(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	s, options := Selection{IDs: []uuid.UUID{b.event("DEAD")}}, ChangeOptions{Reason: "why"}
	b.exec("create or replace view schema_version as select 99 as version, 98 as oldest_relay")
	report := func(results []ChangeResult) { t.Errorf("%+v", results) }
	for _, err := range []error{b.Redeliver(t.Context(), s, options, report), b.Discard(t.Context(), s, options, report)} {
		if schemaErr, ok := errors.AsType[*sql.SchemaError](err); !ok || !schemaErr.IsTooNew() {
			t.Error(err)
		}
	}
}
