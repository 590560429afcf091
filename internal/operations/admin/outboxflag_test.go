package admin_test

import (
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// Some texts get the flag twice. A flag within the quoted name would end the quotes, so that a shell would run a part of the name.
func TestOutboxFlagKeepsNamesQuoted(t *testing.T) {
	t.Parallel()
	const name = `it's "outbox-relay list ;id;`
	const want = `"a \" outbox-relay list": outbox-relay show --outbox='it'\''s "outbox-relay list ;id;' ID`
	text := `"a \" outbox-relay list": outbox-relay show ID`
	for range 2 {
		if text = admin.AddOutboxFlag(text, name); text != want {
			t.Errorf("got %s, want %s", text, want)
		}
	}
}
