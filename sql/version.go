package sql

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"

	"github.com/jackc/pgx/v5"
)

// migrations contains the paths of the migrations, in the order of their versions.
var migrations = must(fs.Glob(files, "migration/*.sql"))

// Version returns the newest version of the schema that this build knows. It is the number of migrations.
func Version() int32 { return int32(len(migrations)) }

// SchemaError means that this build can't use a schema: it contains no outbox, or one that is too old or too new, or it is not safe to use.
type SchemaError struct {
	Schema  string
	problem string // the end of a sentence that begins with the schema's name; empty if it has no outbox
}

func refuse(schema, format string, args ...any) error {
	return &SchemaError{Schema: schema, problem: fmt.Sprintf(format, args...)}
}

// IsMissing reports whether the schema does not exist, or contains no outbox.
func (e *SchemaError) IsMissing() bool { return e.problem == "" }

func (e *SchemaError) Error() string {
	const missing = "has no outbox, because it is not migrated: run `outbox-relay migrate` (with the same --schema)"
	return fmt.Sprintf("schema %q %s", e.Schema, cmp.Or(e.problem, missing))
}

// schemaContents is the row of the statement InspectSchema, and that of the view schema_version.
type schemaContents struct {
	UntrustedOwner  *string // quoted; nil if the owner is trusted
	VersionKind     *string // pg_class.relkind of schema_version; nil if that does not exist
	NameInFunctions *string // the schema that the function enqueue names; nil if it was dropped or rewritten
	LacksTable      bool    // whether the table of events is gone, while other parts of the outbox are left
	Version         int32   // 0 if there is no outbox
	OldestRelay     int32   // the version that a build must know to use the schema
}

// needsRepair reports whether the outbox was copied or renamed in a way that has left another schema's name in its functions.
func (c *schemaContents) needsRepair(schema string) bool {
	return c.Version > 0 && c.NameInFunctions != nil && *c.NameInFunctions != quoteName(schema)
}

// inspectSchema returns what the system catalogs say about a schema, or a *SchemaError if it must be left alone.
func inspectSchema(ctx context.Context, db Database, schema string) (schemaContents, error) {
	c, err := QueryOne(ctx, db, ForDatabase().InspectSchema, pgx.StrictNamedArgs{"schema": schema}, pgx.RowToStructByNameLax[schemaContents])
	switch {
	case err != nil:
		return c, fmt.Errorf("looking for the outbox in schema %q: %w", schema, err)
	case c.UntrustedOwner != nil:
		return c, refuse(schema, untrustedOwner, *c.UntrustedOwner)
	case c.VersionKind != nil && *c.VersionKind != "v":
		return c, refuse(schema, "belongs to another program, because its schema_version is not a view: choose another --schema")
	}
	return c, nil
}

// readSchema is like inspectSchema, but also reads the version.
func readSchema(ctx context.Context, db Database, schema string) (schemaContents, error) {
	c, err := inspectSchema(ctx, db, schema)
	if err != nil || c.VersionKind == nil {
		return c, err
	}
	query := "select version, oldest_relay from " + pgx.Identifier{schema, "schema_version"}.Sanitize()
	c, err = QueryOne(ctx, db, query, nil, func(row pgx.CollectableRow) (schemaContents, error) {
		err := row.Scan(&c.Version, &c.OldestRelay)
		return c, err
	})
	if err != nil {
		return c, fmt.Errorf("reading the version of schema %q: %w", schema, err)
	}
	return c, nil
}

// ReadVersion returns the version of a schema in the database, or a *SchemaError if this build can't use it. A newer version is
// no error unless the schema says so, because relays of two versions run during a rolling upgrade.
//
// Call it before any other statement is executed on the schema, because it also checks that the owner is trusted.
func ReadVersion(ctx context.Context, db Database, schema string) (int32, error) {
	switch c, err := readSchema(ctx, db, schema); {
	case err != nil:
		return 0, err
	case c.Version == 0:
		return 0, &SchemaError{Schema: schema}
	case c.OldestRelay > Version():
		return 0, refuse(schema, "has version %d, and needs a build that knows at least version %d, but this one knows only %d: "+
			"upgrade outbox-relay", c.Version, c.OldestRelay, Version())
	case c.Version < Version():
		return 0, refuse(schema, "has version %d, this build wants %d: run `outbox-relay migrate` (with the same --schema)", c.Version, Version())
	case c.needsRepair(schema):
		return 0, refuse(schema, "was copied or renamed, and its functions still name schema %s: run `outbox-relay migrate` (with the same --schema)",
			*c.NameInFunctions)
	default:
		return c.Version, nil
	}
}
