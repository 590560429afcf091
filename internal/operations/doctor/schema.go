package doctor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/sql"
)

// checkVersion checks whether this program can use the schema. It sets c.isTrusted and c.version.
func (c *checker) checkVersion(ctx context.Context, check string) (err error) {
	if c.opts.IsMatch {
		if err := sql.CheckMatch(ctx, c.conn, c.opts.Schema); err != nil {
			return err
		}
	}
	if err := admin.CheckNotLocked(ctx, c.conn, c.opts.Schema, true); err != nil {
		return err
	}
	c.version, err = sql.ReadVersion(ctx, c.conn, c.opts.Schema)
	_, isUnusable := errors.AsType[*sql.SchemaError](err)
	switch c.isTrusted = !isUnusable; {
	case err != nil:
		return err
	case c.version > sql.Version():
		c.warn(check, fmt.Sprintf("version %d is newer than this program's %d", c.version, sql.Version()),
			advise("upgrade this program too, once the rolling upgrade is over"))
	default:
		c.ok(check, "%q has version %d", c.opts.Schema, c.version)
	}
	return nil
}

// object is a row of the statement DoctorObjects.
type object struct {
	Name         string // the kind and the name, such as "index events_new"
	Definition   string
	Repair       *string // statement that makes a disabled trigger or an invalid index work; nil if it works
	ClaimColumns *string // columns of an index that each claim updates; nil if there are none
}

// checkDefinitions checks whether functions, triggers, indexes and storage parameters are as the migrations created them, and whether other
// indexes make claims slower. The trigger that notifies is left to checkSetup.
func (c *checker) checkDefinitions(ctx context.Context, check string) error {
	definitions := sql.ExpectedDefinitions(c.opts.Schema)
	expected := map[string]string{"trigger events_schedule": "BEFORE INSERT schedule", "trigger events_follow_status": "AFTER UPDATE follow_status"}
	for name, body := range definitions.Functions {
		expected["function "+name] = body
	}
	for name, definition := range definitions.Indexes {
		expected["index "+name] = definition
	}
	objects, err := query[object](ctx, c, c.statements.DoctorObjects)
	if err != nil {
		return err
	}
	before := len(c.findings)
	for _, name := range slices.Sorted(maps.Keys(expected)) {
		switch i := slices.IndexFunc(objects, func(o object) bool { return o.Name == name }); {
		case i < 0:
			c.fail(check, name+" is missing", setup.Restore)
		case objects[i].Repair != nil:
			c.fail(check, name+" is disabled or invalid", setup.Remedy{Statement: *objects[i].Repair})
		case objects[i].Definition != expected[name]:
			c.fail(check, name+" was altered", setup.Restore)
		}
	}
	for _, o := range objects {
		if o.ClaimColumns != nil {
			c.warn(check, fmt.Sprintf("%s depends on %s, which every claim changes: claims are no longer HOT updates, and cost twice as much",
				o.Name, *o.ClaimColumns), setup.Remedy{
				Text:      "unless it enforces a constraint; outbox-relay list finds events by their status without it",
				Statement: "drop index concurrently " + c.qualified(strings.TrimPrefix(o.Name, "index ")),
			})
		}
		definitions.Options = slices.DeleteFunc(definitions.Options, func(option string) bool { return o.Name == "parameter "+option })
	}
	if list := strings.Join(definitions.Options, ", "); list != "" {
		c.warn(check, "storage parameters are not as the migrations set them: "+list,
			setup.Remedy{Text: "unless this is on purpose", Statement: fmt.Sprintf("alter table %s set (%s)", c.qualified("events"), list)})
	}
	if len(c.findings) == before {
		c.ok(check, "functions, triggers, indexes and storage parameters are as the migrations created them")
	}
	return nil
}

// checkExposures checks that no untrusted role can put code into the outbox.
func (c *checker) checkExposures(ctx context.Context, check string) error {
	exposures, err := sql.FindExposures(ctx, c.conn, c.opts.Schema)
	if len(exposures) > 0 {
		e := sql.JoinExposures(exposures)
		c.warn(check, e.Text, advise(e.Remedy))
	} else if err == nil {
		c.ok(check, "none may put code into the outbox")
	}
	return err
}

// checkOwner checks that relays will trust the owner of the schema, also if they have another login than the current one.
func (c *checker) checkOwner(ctx context.Context, check string) error {
	if relays, _ := admin.ConnectedRelays(ctx, c.conn, c.opts.Schema); len(relays) > 0 { // they trust it; checkEvents reports the error
		return nil
	}
	lone, err := sql.FindLoneOwner(ctx, c.conn, c.opts.Schema)
	if lone != nil {
		c.warn(check, lone.Text, advise(lone.Remedy))
	}
	return err
}

// checkSchemaCreators checks that no untrusted role may create schemas. If an outbox is dropped, such a role could create a schema with the
// same name while a relay still uses it.
func (c *checker) checkSchemaCreators(ctx context.Context, check string) error {
	found, err := query[sql.Exposure](ctx, c, c.statements.DoctorSchemaCreators)
	if len(found) > 0 {
		e := sql.JoinExposures(found)
		c.warn(check, e.Text+", and so could replace this one if you drop or rename it while a relay runs",
			setup.Remedy{Text: "stop the relays before you do that; or as the owner of the database", Statement: e.Remedy})
	} else if err == nil {
		c.ok(check, "only trusted roles may create schemas")
	}
	return err
}

// checkSetup runs the checks of package setup.
func (c *checker) checkSetup(ctx context.Context, _ string) error {
	relays, _ := admin.ConnectedRelays(ctx, c.conn, c.opts.Schema) // checkEvents reports the error
	found, err := readSetup(ctx, c.conn, c.opts.Schema, relays, c.opts.ListenConfig != nil && c.version <= sql.Version())
	c.findings = append(c.findings, found...)
	return err
}

func (c *checker) checkSequencePosition(ctx context.Context, _ string) error {
	f, err := setup.CheckSequence(ctx, c.conn, c.opts.Schema)
	if err == nil {
		c.findings = append(c.findings, f)
	}
	return err
}
