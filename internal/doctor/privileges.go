package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/sql"
)

// commandRoles contains the roles in sql/grants.sql, and the commands that each can run. Somebody who has typicalPrivilege probably wants
// to run these commands, so checkPrivileges reports a Failure if another privilege of the role is missing.
var commandRoles = []struct{ role, typicalPrivilege, commands string }{
	{"outbox_relay", "update on table events", "run, prune"},
	{"outbox_writer", "insert on table events", "enqueue"},
	{"outbox_operator", "select on table audit", "list, show, redeliver, discard"},
	{"outbox_consumer", "insert on table inbox", "consume"},
}

// privilege is a privilege that sql/grants.sql grants.
type privilege struct {
	UserName string // the current database role
	Role     string // role in sql/grants.sql that gets the privilege
	Name     string // such as "insert on table events"
	Granted  bool   // whether the current database role has the privilege
}

// checkPrivileges checks which commands of outbox-relay the current database role may run.
func (c *checker) checkPrivileges(ctx context.Context) {
	const check = "privileges"
	var roles, privileges, kinds, objects []string
	for _, g := range sql.Grants() {
		if g.Object == "cancel" { // no command calls it
			continue
		}
		roles, privileges = append(roles, g.Role), append(privileges, g.Privilege)
		kinds, objects = append(kinds, g.Kind), append(objects, g.Object)
	}
	found, err := query[privilege](ctx, c, c.statements.DoctorPrivileges, pgx.StrictNamedArgs{
		"schema": c.opts.Schema, "roles": roles, "privileges": privileges, "kinds": kinds, "objects": objects,
	})
	if err != nil {
		c.addError(check, err, "")
		return
	}
	var user string
	if len(found) > 0 {
		user = found[0].UserName
	}
	var allowed []string
	healthy := true
	for _, entry := range commandRoles {
		var missing []string
		hasTypical := false
		for _, p := range found {
			switch {
			case p.Role != entry.role:
			case !p.Granted:
				missing = append(missing, p.Name)
			case p.Name == entry.typicalPrivilege:
				hasTypical = true
			}
		}
		switch {
		case len(missing) == 0:
			allowed = append(allowed, entry.commands)
		case hasTypical:
			healthy = false
			c.add(check, setup.Failure, fmt.Sprintf("role %s can't %s: it lacks %s", user, entry.commands, strings.Join(missing, ", ")), grantRemedy)
		}
	}
	canSelect := slices.ContainsFunc(found, func(p privilege) bool { return p.Granted && p.Name == "select on table events" })
	if len(allowed) == 0 && healthy && canSelect {
		allowed = append(allowed, "list, show")
	}
	switch {
	case len(allowed) > 0:
		c.addOK(check, "role %s may %s", user, strings.Join(allowed, ", "))
	case healthy:
		c.add(check, setup.Failure, fmt.Sprintf("role %s has no privileges for the outbox", user), grantRemedy)
	}
}

// grantRemedy is the remedy if the current role lacks a privilege. It names no statement, because that depends on who the role is.
const grantRemedy = "if the role is meant to use this outbox, make it a member of the role for its task (docs/setup.md); a tenant gets only " +
	"outbox_writer_TENANT and outbox_consumer_TENANT of its own outbox. If it is a member already: as the schema's owner run the SQL that " +
	"`outbox-relay migrate --grants` prints, for a tenant's outbox with --tenant NAME"
