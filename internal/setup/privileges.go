package setup

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/sql"
)

// Privilege says whether a role has a privilege of sql/grants.sql.
type Privilege struct {
	sql.Grant
	QuotedObject string // the name of the object for SQL, with its schema
	IsGranted    *bool  // nil if the object does not exist
}

// grants parses the grants only once, because a relay may check the set-up of many outboxes.
var grants = sync.OnceValue(sql.Grants)

// ReadPrivileges returns all privileges of sql/grants.sql, and says which of them role has.
func ReadPrivileges(ctx context.Context, db sql.Database, schema, role string) ([]Privilege, error) {
	var privileges, kinds, objects []string
	for _, g := range grants() {
		privileges, kinds, objects = append(privileges, g.Privilege), append(kinds, g.Kind), append(objects, g.Object)
	}
	args := pgx.StrictNamedArgs{"schema": schema, "role": role, "privileges": privileges, "kinds": kinds, "objects": objects}
	found, err := sql.QueryAll(ctx, db, sql.ForDatabase().CheckPrivileges, args, pgx.RowToStructByNameLax[Privilege])
	if err != nil {
		return nil, fmt.Errorf("reading the privileges of role %s: %w", role, err)
	}
	for i := range found {
		found[i].Grant = grants()[i]
	}
	return found, nil
}

// maxNamedGrants is the number of missing privileges that a finding names. If more are missing, the grants were probably never run.
const maxNamedGrants = 3

// checkLogin returns the finding about a role that was never meant for a relay, such as that of a service. It does not list the missing
// privileges, because granting them would give the service the rights of a relay.
func checkLogin(role string) Finding {
	f := Finding{Check: "grants", MattersOnlyToRelays: true}
	f.fail("role "+role+" is not a relay's role, because it may not update events", Remedy{
		Text: "use the relay's own login (docs/setup.md); or if only relays use this one: grant outbox_relay to " + quoteIdentifier(role),
	})
	return f
}

// warnOfLogin returns the finding about a session that has the name of a relay, and a role that is not a relay's. Any login can use such a
// name, so the finding suggests no grant.
func warnOfLogin(role string) Finding {
	f := Finding{Check: "grants"}
	f.warn("a relay has logged in as "+role+", which is not a relay's role, so it can't send events",
		Remedy{Text: "restart it with the relay's own login (docs/setup.md)"})
	return f
}

// checkGrants checks whether role has the privileges that a relay needs.
func checkGrants(role string, privileges []Privilege) Finding {
	f := Finding{Check: "grants", Level: OK, Text: "role " + role + " has the privileges that a relay needs", MattersOnlyToRelays: true}
	var missing, statements []string
	stopsAllEvents := false
	for _, p := range privileges {
		if p.Role != "outbox_relay" || p.IsGranted == nil || *p.IsGranted {
			continue
		}
		if strings.HasPrefix(p.Object, "inbox") { // the relay can send without these, and lacks only a metric
			continue
		}
		name := p.Privilege + " on " + p.Kind + " " + p.QuotedObject
		missing = append(missing, name)
		statements = append(statements, "grant "+name+" to "+quoteIdentifier(role))
		// Without the privileges to delete, to save reports and to read the counter of commits, relays can still send events.
		stopsAllEvents = stopsAllEvents || p.Privilege != "delete" && !slices.Contains([]string{"relays", "commits"}, p.Object)
	}
	if len(missing) == 0 {
		return f
	}
	remedy := Remedy{Text: "if it is the role of this outbox's relays, and of no tenant", Statement: strings.Join(statements, "; ")}
	if more := len(missing) - maxNamedGrants; more > 0 {
		missing = append(missing[:maxNamedGrants], fmt.Sprintf("and %d more", more))
		remedy = Remedy{Text: "as the schema's owner run the SQL that `outbox-relay migrate --grants` prints, with the same --schema, and for a " +
			"tenant's outbox with --tenant NAME; the relay's role has to be a member of outbox_relay"}
	}
	f.fail(fmt.Sprintf("role %s lacks what a relay needs: %s", role, strings.Join(missing, "; ")), remedy)
	f.StopsAllEvents = stopsAllEvents
	return f
}
