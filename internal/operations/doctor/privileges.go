package doctor

import (
	"context"
	"fmt"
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

// featurePrivileges contains the privileges that only one feature needs, by the role and the privilege, and says what can't be done without
// each. A role lacks them after an upgrade, until the grants are run again. Its other commands work meanwhile.
var featurePrivileges = map[string]string{
	"outbox_operator: select on table inbox_failures":       "see which events consumers have given up",
	"outbox_operator: execute on function correct":          "correct events",
	"outbox_consumer: execute on function give_up":          "record which events it gives up",
	"outbox_consumer: execute on function retry_or_give_up": "retry events with the consumers in TypeScript and Python",

	"outbox_consumer: execute on function retry_when_available": "record that an event waits for another service",
	"outbox_relay: select on table inbox":                       "tell which failed events consumers have handled since",
	"outbox_relay: select on table inbox_failures":              "count the failures of consumers for the metrics",
}

// checkPrivileges checks which commands of outbox-relay the current database role may run.
func (c *checker) checkPrivileges(ctx context.Context, check string) error {
	user, err := sql.QueryOne(ctx, c.conn, "select current_user::text", nil, pgx.RowTo[string])
	if err != nil {
		return err
	}
	privileges, err := setup.ReadPrivileges(ctx, c.conn, c.opts.Schema, user)
	if err != nil {
		return err
	}
	needed, granted := map[string][]string{}, map[string]bool{} // needed contains the privileges of each role
	for _, p := range privileges {
		if p.Object == "cancel" { // no command calls it
			continue
		}
		name := strings.TrimSpace(p.Privilege + " on " + p.Kind + " " + p.Object)
		needed[p.Role], granted[name] = append(needed[p.Role], name), p.IsGranted != nil && *p.IsGranted
	}
	var allowed []string
	healthy := true
	for _, entry := range commandRoles {
		var missing []string
		for _, name := range needed[entry.role] {
			switch feature := featurePrivileges[entry.role+": "+name]; {
			case granted[name]:
			case feature == "":
				missing = append(missing, name)
			case granted[entry.typicalPrivilege]:
				c.warn(check, fmt.Sprintf("role %s can't %s: it lacks %s", user, feature, name), grantRemedy)
			}
		}
		switch {
		case len(missing) == 0:
			allowed = append(allowed, entry.commands)
		case granted[entry.typicalPrivilege]:
			healthy = false
			c.fail(check, fmt.Sprintf("role %s can't %s: it lacks %s", user, entry.commands, strings.Join(missing, ", ")), grantRemedy)
		}
	}
	if len(allowed) == 0 && healthy && granted["select on table events"] {
		allowed = append(allowed, "list, show")
	}
	switch {
	case len(allowed) > 0:
		c.ok(check, "role %s may %s", user, strings.Join(allowed, ", "))
	case healthy:
		c.fail(check, fmt.Sprintf("role %s has no privileges for the outbox", user), grantRemedy)
	}
	return nil
}

// grantRemedy is the remedy if the current role lacks a privilege. It names no statement, because that depends on who the role is.
var grantRemedy = advise("if the role is meant to use this outbox, make it a member of the role for its task (docs/setup.md); a tenant gets only " +
	"outbox_writer_TENANT and outbox_consumer_TENANT of its own outbox. If it is a member already: as the schema's owner run the SQL that " +
	"`outbox-relay migrate --grants` prints, with the same --schema, and for a tenant's outbox with --tenant NAME")
