package integration_test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Each statement and command that doctor suggests is run as it is, with the roles of docs/setup.md: doctor as the relay, a statement as
// the schema's owner, who is no superuser, and a command as an operator. Package doctor tests the two remedies for vacuum.
//
//test:slow starts a PostgreSQL of its own, and dozens of processes
func TestRemediesHelp(t *testing.T) {
	t.Parallel()
	o := newOutboxWithOwnServer(t, "outbox")
	o.exec("create role owner login createrole; alter database postgres owner to owner")
	login := func(role string) string { return strings.Replace(o.databaseURL, "//postgres:", "//"+role+":", 1) }
	o.via(login("owner"), o.amqpURL).mustRun("migrate")
	owner := stacktest.Connect(t, login("owner"))
	stacktest.Exec(t, owner, sql.GrantStatements("outbox"))
	stacktest.Exec(t, owner, "create role relay login in role outbox_relay; create role ann login in role outbox_operator")
	relay := stacktest.Connect(t, login("relay"))
	stacktest.Exec(t, relay, "select set_config('application_name', $1, false)", sql.ApplicationName("outbox", "host/1"))

	options, notifications := doctor.Options{Schema: "outbox", ListenConfig: relay.Config()}, new(doctor.NotificationTest)
	findProblem := func(text string) *setup.Finding {
		findings, err := doctor.Examine(t.Context(), relay, options, notifications)
		must(t, err)
		if i := slices.IndexFunc(findings, func(f setup.Finding) bool { return f.Level != setup.OK && strings.Contains(f.Text, text) }); i >= 0 {
			return &findings[i]
		}
		return nil
	}
	insert := func(status, waitsFor, waitsOn, outcome string) string {
		return fmt.Sprintf(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, status, waits_for, waits_on, timeline)
			values ('a', '1', 'e', '{}', '%s', '%s', %s, '[{"n": 1, "outcome": "%s"}]')`, status, waitsFor, waitsOn, outcome)
	}
	for _, test := range []struct {
		cause, problem string
		onlyShows      string // if the command only shows what to do next: a part of its output
	}{
		{cause: "alter table outbox.events disable trigger events_notify", problem: "events_notify is disabled"},
		{cause: "alter table outbox.events disable trigger events_schedule", problem: "events_schedule is disabled"},
		{cause: "update pg_index set indisvalid = false where indexrelid = 'outbox.events_new'::regclass", problem: "events_new is disabled or invalid"},
		{cause: `create index "My index" on outbox.events (status)`, problem: "My index depends on status"},
		{cause: "alter table outbox.events set (fillfactor = 100)", problem: "storage parameters"},
		{cause: "alter sequence outbox.events_sequence_seq cache 50", problem: "takes 50 numbers"},
		{cause: "alter table outbox.events alter redeliveries set default 0", problem: "column redeliveries"},
		{cause: "revoke update, delete on outbox.events from outbox_relay", problem: "lacks what a relay needs"},
		{cause: "alter role relay connection limit 9", problem: "may have 9 connections"},
		{cause: "grant create on database postgres to ann, public", problem: "may create schemas"},
		{cause: "select outbox.pause(null, 'why')", problem: "the outbox was paused"},
		{cause: "select outbox.pause('order.placed', 'why')", problem: `"order.placed" was paused`},
		{cause: insert("DEAD", "operator", "null", "returned"), problem: "(DEAD)"},
		{cause: insert("FAILED", "time", "null", "returned"), problem: "(FAILED)"},
		{cause: insert("PENDING", "destination", "'e'", "nacked"), problem: "has not accepted"},
		{cause: "alter sequence outbox.events_sequence_seq restart", problem: "the next event gets the number"},
		{cause: "update outbox.events set due_at = now() - interval '1 day'", problem: "should have been sent", onlyShows: "a/1"},
		{cause: "drop index outbox.events_due", problem: "events_due is missing", onlyShows: "create index events_due"},
		{cause: "alter table outbox.events enable row level security", problem: "hides all rows"},
	} {
		o.exec(test.cause)
		f := findProblem(test.problem)
		switch {
		case f == nil:
			t.Fatalf("no problem %q after: %s", test.problem, test.cause)
		case f.Remedy.Statement != "":
			stacktest.Exec(t, owner, f.Remedy.Statement)
		default:
			command := strings.Replace(f.Remedy.Command, "redeliver", "redeliver --yes", 1) // because there is no terminal to ask
			shell := exec.CommandContext(t.Context(), "sh", "-c", command)
			shell.Env = []string{"DATABASE_URL=" + login("ann"), "PATH=" + filepath.Dir(o.binary), "GORACE=atexit_sleep_ms=0"}
			if said, err := shell.CombinedOutput(); err != nil || !strings.Contains(string(said), test.onlyShows) {
				t.Fatalf("%s: %v\n%s", f.Remedy.Command, err, said)
			}
		}
		if test.onlyShows == "" && findProblem(test.problem) != nil {
			t.Errorf("the remedy has not helped: %s", f)
		}
	}
}
