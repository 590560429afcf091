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

// checkGrants checks whether role has the privileges that a relay needs.
func checkGrants(role string, privileges []Privilege) Finding {
	f := Finding{Check: "grants", Level: OK, Text: "role " + role + " has the privileges that a relay needs", MattersOnlyToRelays: true}
	var missing, remedy []string
	stopsAllEvents := false
	for _, p := range privileges {
		if p.Role != "outbox_relay" || p.IsGranted == nil || *p.IsGranted {
			continue
		}
		name := p.Privilege + " on " + p.Kind + " " + p.QuotedObject
		missing, remedy = append(missing, name), append(remedy, "grant "+name+" to "+quoteIdentifier(role))
		// Without the privileges to delete, to save reports and to read the counter of commits, relays can still send events.
		stopsAllEvents = stopsAllEvents || p.Privilege != "delete" && !slices.Contains([]string{"relays", "commits"}, p.Object)
	}
	if len(missing) > 0 {
		f.fail(fmt.Sprintf("role %s lacks what a relay needs: %s", role, strings.Join(missing, "; ")),
			Remedy{Text: "if it is the role of this outbox's relays, and of no tenant", Statement: strings.Join(remedy, "; ")})
		f.StopsAllEvents = stopsAllEvents
	}
	return f
}
