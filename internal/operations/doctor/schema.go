package doctor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/sql"
)

// checkSchema checks the version of the schema. Then it adds the checks that are possible with this version to c.pendingChecks.
func (c *checker) checkSchema(ctx context.Context) {
	const check = "schema"
	if c.opts.IsMatch {
		if err := sql.CheckMatch(ctx, c.conn, c.opts.Schema); err != nil {
			c.addError(check, err, "")
			return
		}
	}
	version, err := sql.ReadVersion(ctx, c.conn, c.opts.Schema)
	if err != nil {
		c.addError(check, err, "")
		if _, missing := errors.AsType[*sql.SchemaError](err); !missing {
			c.pendingChecks = append(c.pendingChecks, c.checkSetup, c.checkPrivileges) // they find out why the version can't be read
		}
		return
	}
	if c.schemaIsNewer = version > sql.Version(); c.schemaIsNewer {
		c.add(check, setup.Warning, fmt.Sprintf("version %d is newer than this program's %d", version, sql.Version()),
			"upgrade this program too, once the rolling upgrade is over")
	} else {
		c.addOK(check, "%q has version %d", c.opts.Schema, version)
		c.pendingChecks = append(c.pendingChecks, c.checkFunctions, c.checkScheduleTrigger, c.checkStatusTrigger, c.checkIndexes)
	}
	c.pendingChecks = append(c.pendingChecks, c.checkExposures, c.checkSchemaCreators, c.checkSetup, c.checkPrivileges, c.checkTable,
		c.checkEvents, c.checkSequencePosition, c.checkVacuum, c.checkRelays, c.checkReturnedEvents)
}

// checkFunctions checks whether the SQL functions are as the migrations created them.
func (c *checker) checkFunctions(ctx context.Context) {
	const check = "functions"
	expected, err := sql.ExpectedDefinitions(c.opts.Schema)
	if err != nil {
		c.addError(check, err, "")
		return
	}
	found, err := query[struct{ Name, Body string }](ctx, c, c.statements.DoctorFunctions, nil)
	if err != nil {
		c.addError(check, err, "")
		return
	}
	bodies := map[string]string{}
	for _, f := range found {
		bodies[f.Name] = f.Body
	}
	var wrong []string
	for _, name := range slices.Sorted(maps.Keys(expected.Functions)) {
		switch body, ok := bodies[name]; {
		case !ok:
			wrong = append(wrong, name+" is missing")
		case body != expected.Functions[name]:
			wrong = append(wrong, name+" was altered")
		}
	}
	if len(wrong) > 0 {
		c.add(check, setup.Failure, strings.Join(wrong, ", "), setup.RestoreRemedy)
		return
	}
	c.addOK(check, "all %d are as the migrations created them", len(expected.Functions))
}

// checkScheduleTrigger checks the trigger that keeps scheduled events out of the way of new ones.
func (c *checker) checkScheduleTrigger(ctx context.Context) {
	c.checkTrigger(ctx, "schedule trigger", "events_schedule", "BEFORE INSERT", "schedule()")
}

// checkStatusTrigger checks the trigger that sets waits_for after somebody has updated a status by hand.
func (c *checker) checkStatusTrigger(ctx context.Context) {
	c.checkTrigger(ctx, "status trigger", "events_follow_status", "AFTER UPDATE", "follow_status()")
}

// checkTrigger checks that the trigger with this name is enabled, and that its definition contains timing and function.
func (c *checker) checkTrigger(ctx context.Context, check, name, timing, function string) {
	type trigger struct {
		Enabled    bool
		Definition string
	}
	found, err := query[trigger](ctx, c, c.statements.DoctorTrigger, pgx.StrictNamedArgs{"trigger": name})
	switch {
	case err != nil:
		c.addError(check, err, "")
	case len(found) == 0:
		c.add(check, setup.Warning, "trigger "+name+" is missing", setup.RestoreRemedy)
	case !found[0].Enabled:
		c.add(check, setup.Warning, "trigger "+name+" is disabled", fmt.Sprintf("alter table %s enable trigger %s", c.eventsTable(), name))
	case !strings.Contains(found[0].Definition, timing) || !strings.Contains(found[0].Definition, function):
		c.add(check, setup.Warning, "trigger "+name+" was altered: "+found[0].Definition, setup.RestoreRemedy)
	default:
		c.addOK(check, "trigger %s exists and is enabled", name)
	}
}

// index is an index of the events table.
type index struct {
	Name, Definition string
	Valid            bool
	ClaimColumns     []string // columns in the index that each claim updates, so that the index makes claims slower
}

// checkIndexes checks whether the indexes are as the migrations created them, and whether other indexes make claims slower.
func (c *checker) checkIndexes(ctx context.Context) {
	const check = "indexes"
	expected, err := sql.ExpectedDefinitions(c.opts.Schema)
	if err != nil {
		c.addError(check, err, "")
		return
	}
	found, err := query[index](ctx, c, c.statements.DoctorIndexes, nil)
	if err != nil {
		c.addError(check, err, "")
		return
	}
	healthy := true
	addProblem := func(level setup.Level, text, remedy string) {
		healthy = false
		c.add(check, level, text, remedy)
	}
	for _, name := range slices.Sorted(maps.Keys(expected.Indexes)) {
		at := slices.IndexFunc(found, func(i index) bool { return i.Name == name })
		switch {
		case at < 0:
			addProblem(setup.Failure, name+" is missing: claims read the whole table", setup.RestoreRemedy)
		case !found[at].Valid:
			addProblem(setup.Failure, name+" is invalid, because CREATE INDEX CONCURRENTLY or REINDEX failed",
				"reindex index concurrently "+pgx.Identifier{c.opts.Schema, name}.Sanitize())
		case found[at].Definition != expected.Indexes[name]:
			addProblem(setup.Failure, fmt.Sprintf("%s is %s, not %s", name, found[at].Definition, expected.Indexes[name]), setup.RestoreRemedy)
		}
	}
	for _, i := range found {
		if len(i.ClaimColumns) > 0 {
			addProblem(setup.Warning, fmt.Sprintf("%s depends on %s, which every claim changes: claims are no longer HOT updates, and cost "+
				"twice as much", i.Name, strings.Join(i.ClaimColumns, ", ")),
				"unless it enforces a constraint, drop the index; outbox-relay list finds events by their status without it")
		}
	}
	if healthy {
		c.addOK(check, "all %d are valid", len(expected.Indexes))
	}
}
