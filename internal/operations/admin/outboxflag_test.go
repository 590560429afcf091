package admin_test

import (
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// Operators copy the commands, and a tenant may choose the name of its schema.
func TestOutboxFlagKeepsNamesQuoted(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{
		"":          "outbox-relay show ID --output json",
		"a.b":       "outbox-relay show --outbox a.b ID --output json",
		"-x":        "outbox-relay show --outbox='-x' ID --output json",
		`it's ;id;`: `outbox-relay show --outbox='it'\''s ;id;' ID --output json`,
	} {
		if got := admin.AddOutboxFlag("outbox-relay show ID --output json", name); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
