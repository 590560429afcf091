package setup

import "testing"

// Operators copy the commands, and a tenant may choose the name of its schema.
func TestSuggestedCommandNamesItsOutbox(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, schema, want string }{
		{"", "outbox", "outbox-relay show ID --output json"},
		{"", "mine", "outbox-relay show --schema mine ID --output json"},
		{"", "my own", "outbox-relay show --schema='my own' ID --output json"},
		{"a.b", "b", "outbox-relay show --outbox a.b ID --output json"},
		{"-x", "-x", "outbox-relay show --outbox='-x' ID --output json"},
		{"", "büro", "outbox-relay show --schema='büro' ID --output json"},
		{`a'(id)'b`, "x", "outbox-relay show --outbox NAME ID --output json"},
		{"", `\'; touch hit; #`, "outbox-relay show --schema NAME ID --output json"},
		{"", `a\`, "outbox-relay show --schema NAME ID --output json"},
	} {
		if got := AddOutboxFlag("outbox-relay show ID --output json", c.name, c.schema); got != c.want {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}
