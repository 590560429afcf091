package doctor

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// Each of these problems stops or delays events although no statement of a relay fails, or fails with an error that does not name the
// cause.
func TestSetupThatKeepsRelaysFromWorking(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name, statement string // $relay stands for a relay's role
		check           string
		level           setup.Level
		text, do        string
		blocks          bool
	}{
		{"nothing", "select", "row level security", setup.OK, "hides nothing", "", false},
		{
			"row level security", "alter table outbox.events enable row level security", "row level security", setup.Failure,
			"hides all rows of outbox.events from role", "using (true)", true,
		},
		{
			"policy for reading alone", "alter table outbox.events enable row level security; create policy p on outbox.events for select using (true)",
			"row level security", setup.Failure, "hides all rows of outbox.events", `create policy "relay_`, true,
		},
		{
			"policy for some rows", "alter table outbox.events enable row level security; create policy p on outbox.events using (aggregate_type = 'x')",
			"row level security", setup.Warning, "policies decide which rows of outbox.events", `create policy "relay_`, false,
		},
		{
			"policy for all rows", "alter table outbox.events enable row level security; create policy p on outbox.events to $relay using (true)",
			"row level security", setup.OK, "hides nothing", "", false,
		},
		{
			"a grant taken away", "revoke select on sequence outbox.events_sequence_seq from $relay", "grants", setup.Failure,
			"lacks what a relay needs: select on sequence outbox.events_sequence_seq", "grant select on sequence outbox.events_sequence_seq to", true,
		},
		{
			"a function that nobody may call", "revoke execute on function outbox.extend_timeline from public", "grants", setup.Failure,
			"execute on function outbox.extend_timeline", "grant execute on function", true,
		},
		{"no right to delete", "revoke delete on outbox.events from $relay", "grants", setup.Failure, "delete on table outbox.events", "grant delete", false},
		{"a sequence that caches", "alter sequence outbox.events_sequence_seq cache 50", "sequence", setup.Warning, "takes 50 numbers at a time", "cache 1", false},
		{"a trigger that is disabled", "alter table outbox.events disable trigger events_notify", "notify trigger", setup.Failure, "is disabled", "enable trigger", false},
		{"no counter", "drop sequence outbox.commits", "notify trigger", setup.Failure, "commits\" is missing", "create it again", false},
		{"a default changed", "alter table outbox.events alter redeliveries set default 0", "sequence", setup.Warning, "redeliveries", "set default", false},
		{"a table renamed", "alter table outbox.events rename to old", "table events", setup.Failure, "there is no table", "rename it back", true},
		{
			"a table made to a partitioned one", "alter table outbox.events rename to old; create table outbox.events (like outbox.old including defaults) partition by range (created_at); " +
				"grant select, update, delete on outbox.events to $relay; create constraint trigger events_notify after insert on outbox.events initially deferred " +
				"for each row execute function outbox.notify_relays()",
			"table events", setup.Failure, "its events are in partitions", "to an ordinary table", true,
		},
		{"few connections", "alter role $relay connection limit 3", "connection limit", setup.Warning, "may have 3 connections", "connection limit -1", false},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			env := newTestEnv(t)
			role := "relay_" + strings.ToLower(rand.Text()[:8])
			env.exec("create role "+role, "grant usage on schema outbox to "+role, "grant select, update, delete on outbox.events to "+role,
				"grant select on outbox.schema_version, outbox.pauses to "+role, "grant select on sequence outbox.events_sequence_seq, outbox.commits to "+role,
				"grant select, insert, update, delete on outbox.relays, outbox.owner, outbox.source to "+role,
				"grant select, update on sequence outbox.heartbeat to "+role)
			defer env.exec("drop owned by "+role, "drop role "+role)
			env.exec(strings.Split(strings.ReplaceAll(test.statement, "$relay", role), "; ")...)
			findings, err := setup.Check(t.Context(), env.conn, "outbox", true, role)
			if err != nil {
				t.Fatal(err)
			}
			for _, f := range findings {
				switch {
				case f.Check != test.check:
					if f.Level != setup.OK {
						t.Errorf("besides: %+v", f)
					}
				case f.Level != test.level || f.StopsAllEvents != test.blocks || !strings.Contains(f.Text, test.text) || !strings.Contains(f.Remedy.String(), test.do):
					t.Errorf("got %+v, want %+v", f, test)
				}
			}
		})
	}
}
