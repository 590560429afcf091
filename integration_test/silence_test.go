package integration_test

import (
	"context"
	"crypto/rand"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// login makes a role that may do all that a relay does, and returns the database's URL for it.
func (o *outbox) login() (role, databaseURL string) {
	o.tb.Helper()
	role = "relay_" + strings.ToLower(rand.Text()[:8])
	o.exec("create role " + role + " login")
	o.tb.Cleanup(func() {
		if _, err := o.pool.Exec(context.Background(), "drop owned by "+role+"; drop role "+role); err != nil {
			o.tb.Error(err)
		}
	})
	o.exec("grant usage on schema outbox to " + role)
	o.exec("grant all on all tables in schema outbox to " + role)
	o.exec("grant all on all sequences in schema outbox to " + role)
	own, err := url.Parse(o.databaseURL)
	must(o.tb, err)
	own.User = url.User(role)
	return role, own.String()
}

// says waits for a line of the log with this message, whose text has all parts.
func (p *process) says(message string, parts ...string) {
	p.tb.Helper()
	stacktest.Eventually(p.tb, "the log says: "+message+" "+strings.Join(parts, " "), func() bool {
		for _, l := range p.lines(0) {
			missing := func(part string) bool { return !strings.Contains(l.text, part) }
			if l.Msg == message && !slices.ContainsFunc(parts, missing) {
				return true
			}
		}
		return false
	})
}

// What hides events from a relay fails none of its statements. It must not look like an outbox without events.
func TestHiddenEventsAreToldOf(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	role, databaseURL := o.login()
	c := o.consume()
	o.exec("alter table outbox.events enable row level security") // some platforms do it to every table
	relay := o.via(databaseURL, o.amqpURL).relay()
	l := newLedger()
	o.insert(l, "hidden", 10)
	relay.notReady("database")
	relay.says("the database is not set up as the relay needs it", "row level security", role, "create policy")
	if _, said := relay.answer("/readyz"); !strings.Contains(said, "row level security") {
		t.Errorf("/readyz: %s", said)
	}
	code, said := o.run("status")
	if code != 0 || !strings.Contains(said, "hides all rows of outbox.events from role "+role) {
		t.Errorf("status: exit code %d and %s", code, said)
	}
	o.exec(find(t, `create policy .* using \(true\)`, said))
	relay.ready()
	relay.says("the database is set up as the relay needs it again", "row level security")
	o.insert(l, "seen", 1)
	o.reconcile(l, c)
	relay.stop()
}

// A relay that can't begin says why in its first lines, which setting it is about, and what to do; and it stops with a word.
func TestWaitingForTheDatabaseSaysWhy(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	role, databaseURL := o.login()
	o.exec("revoke usage on schema outbox from " + role)
	for name, test := range map[string]struct {
		databaseURL string
		why         []string
	}{
		"no such database": {strings.Replace(o.databaseURL, "?", "_?", 1), []string{"DATABASE_URL", "does not exist", "create it"}},
		"no such role":     {strings.Replace(databaseURL, role, role+"x", 1), []string{"DATABASE_URL", role + "x", "correct the user"}},
		"no grants":        {databaseURL, []string{"lacks what a relay needs: usage on schema outbox", "grant usage on schema outbox to "}},
	} {
		t.Run(name, func(t *testing.T) {
			relay := o.via(test.databaseURL, o.amqpURL).relay()
			relay.says("waiting for the database", test.why...)
			relay.notReady("database")
			if _, said := relay.answer("/readyz"); !strings.Contains(strings.ReplaceAll(said, `\"`, `"`), test.why[0]) {
				t.Errorf("/readyz: %s", said)
			}
			relay.stop()
			relay.says("stopped", "received signal terminated")
		})
	}
}
