package admin

import (
	"errors"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/sql"
)

func TestNothingIsChangedInASchemaThatIsTooNew(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.event("DEAD")
	b.exec("create or replace view schema_version as select 99 as version, 98 as oldest_relay")
	for _, change := range []*Change{byIDs("redeliver", id), byIDs("discard", id)} {
		_, err := b.Apply(t.Context(), change, Selection{IDs: change.IDs}, func(r Result) { t.Errorf("%+v", r) })
		if schemaErr, ok := errors.AsType[*sql.SchemaError](err); !ok || !strings.Contains(schemaErr.Error(), "upgrade outbox-relay") {
			t.Error(err)
		}
	}
}
