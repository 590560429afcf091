package sql

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// SchemaError means that this build can't use a schema: it contains no outbox, or one that is too old or too new, or it is not safe to use.
type SchemaError struct {
	Schema      string
	Version     int32 // the existing version, or 0 if there is no outbox or it was not read
	OldestRelay int32 // the version that a build must know to use the schema, or 0 like Version
	Want        int32 // the version that this build knows

	refusal string // why the schema is not even read or migrated: the end of a sentence that begins with its name
}

// IsTooNew reports whether the schema needs a newer build.
func (e *SchemaError) IsTooNew() bool { return e.OldestRelay > e.Want }

// IsRefused reports whether the schema must be left alone, because it belongs to another program or is open to untrusted roles.
func (e *SchemaError) IsRefused() bool { return e.refusal != "" }

func (e *SchemaError) Error() string {
	switch {
	case e.IsRefused():
		return fmt.Sprintf("schema %q %s", e.Schema, e.refusal)
	case e.Version == 0:
		return fmt.Sprintf("schema %q has no outbox, because it is not migrated: run `outbox-relay migrate` (with the same --schema)", e.Schema)
	case e.IsTooNew():
		return fmt.Sprintf("schema %q has version %d, and needs a build that knows at least version %d, but this one knows only %d: "+
			"upgrade outbox-relay", e.Schema, e.Version, e.OldestRelay, e.Want)
	}
	return fmt.Sprintf("schema %q has version %d, this build wants %d: run `outbox-relay migrate`", e.Schema, e.Version, e.Want)
}

// schemaContents is the row of the statement InspectSchema.
type schemaContents struct {
	UntrustedOwner *string // quoted; nil if the owner is trusted
	VersionKind    *string // pg_class.relkind of schema_version; nil if that does not exist
	IsOlderForm    bool    // whether the table has a column that only builds before the first release have created
}

// inspectSchema reports whether a schema contains an outbox. It returns a *SchemaError if the schema must be left alone.
func inspectSchema(ctx context.Context, db Database, schema string) (hasOutbox bool, err error) {
	c, err := QueryOne(ctx, db, ForDatabase().InspectSchema, pgx.StrictNamedArgs{"schema": schema}, pgx.RowToStructByName[schemaContents])
	switch {
	case err != nil:
		return false, fmt.Errorf("looking for the outbox in schema %q: %w", schema, err)
	case c.UntrustedOwner != nil:
		return false, &SchemaError{Schema: schema, refusal: untrustedOwnerRefusal(*c.UntrustedOwner)}
	case c.VersionKind != nil && *c.VersionKind != "v":
		return false, &SchemaError{Schema: schema, refusal: "belongs to another program, because its schema_version is not a view: choose another --schema"}
	case c.VersionKind != nil && c.IsOlderForm:
		return false, &SchemaError{Schema: schema, refusal: "was created by an earlier build, before the first release, and can't be upgraded. " +
			"Keep it and its relay running, and create a new outbox in another schema (docs/setup.md, \"Moving an outbox to another schema\")"}
	}
	return c.VersionKind != nil, nil
}

// ReadVersion returns the version of a schema in the database, or a *SchemaError if this build can't use it. A newer version is
// no error unless the schema says so, because relays of two versions run during a rolling upgrade.
//
// Call it before any other statement on the schema, because it also checks that the owner is trusted.
func ReadVersion(ctx context.Context, db Database, schema string) (int32, error) {
	hasOutbox, err := inspectSchema(ctx, db, schema)
	if err != nil {
		return 0, err
	}
	if !hasOutbox {
		return 0, &SchemaError{Schema: schema, Want: Version()}
	}
	return RereadVersion(ctx, db, schema)
}

// RereadVersion is like [ReadVersion] for a schema that has passed it before. It runs one statement instead of two.
func RereadVersion(ctx context.Context, db Database, schema string) (int32, error) {
	query := "select version, oldest_relay from " + pgx.Identifier{schema, "schema_version"}.Sanitize()
	found, err := QueryOne(ctx, db, query, nil, pgx.RowToStructByPos[struct{ Version, OldestRelay int32 }])
	if err != nil {
		return 0, fmt.Errorf("reading the version of schema %q: %w", schema, err)
	}
	if found.Version < Version() || found.OldestRelay > Version() {
		return 0, &SchemaError{Schema: schema, Version: found.Version, OldestRelay: found.OldestRelay, Want: Version()}
	}
	return found.Version, nil
}
