package sql

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// SchemaError means that this build can't use a schema: it contains no outbox, or one that is too old or too new.
type SchemaError struct {
	Schema      string
	Version     int32 // the existing version, or 0 if there is no outbox
	OldestRelay int32 // the version that a build must know to use the schema, or 0 if there is no outbox
	Want        int32 // the version that this build knows

	foreign bool // whether schema_version exists, but is not the view that the migrations create
}

// IsTooNew reports whether the schema needs a newer build.
func (e *SchemaError) IsTooNew() bool { return e.OldestRelay > e.Want }

func (e *SchemaError) Error() string {
	switch {
	case e.foreign:
		return fmt.Sprintf("schema %q belongs to another program, because its schema_version is not a view: choose another --schema", e.Schema)
	case e.Version == 0:
		return fmt.Sprintf("schema %q has no outbox: run `outbox-relay migrate` (with the same --schema)", e.Schema)
	case e.IsTooNew():
		return fmt.Sprintf("schema %q has version %d, and needs a build that knows at least version %d, but this one knows only %d: "+
			"upgrade outbox-relay", e.Schema, e.Version, e.OldestRelay, e.Want)
	}
	return fmt.Sprintf("schema %q has version %d, this build wants %d: run `outbox-relay migrate`", e.Schema, e.Version, e.Want)
}

// ReadVersion returns the version of a schema in the database, or a *SchemaError if this build can't use it. A newer version is
// no error unless the schema says so, because relays of two versions run during a rolling upgrade.
func ReadVersion(ctx context.Context, db Database, schema string) (int32, error) {
	kind, err := QueryOne(ctx, db, "select (select relkind::text from pg_class where oid = to_regclass(@view))",
		pgx.StrictNamedArgs{"view": pgx.Identifier{schema, "schema_version"}.Sanitize()}, pgx.RowTo[*string])
	switch {
	case err != nil:
		return 0, fmt.Errorf("looking for the outbox in schema %q: %w", schema, err)
	case kind == nil:
		return 0, &SchemaError{Schema: schema, Want: Version()}
	case *kind != "v":
		return 0, &SchemaError{Schema: schema, Want: Version(), foreign: true}
	}
	return RereadVersion(ctx, db, schema)
}

// RereadVersion is like [ReadVersion] for a schema that is known to have an outbox. It runs one statement instead of two.
func RereadVersion(ctx context.Context, db Database, schema string) (int32, error) {
	schemaErr := &SchemaError{Schema: schema, Want: Version()}
	query := "select version, oldest_relay from " + pgx.Identifier{schema, "schema_version"}.Sanitize()
	_, err := QueryOne(ctx, db, query, nil, func(row pgx.CollectableRow) (any, error) {
		return nil, row.Scan(&schemaErr.Version, &schemaErr.OldestRelay)
	})
	if err != nil {
		return 0, fmt.Errorf("reading the version of schema %q: %w", schema, err)
	}
	if schemaErr.Version < schemaErr.Want || schemaErr.IsTooNew() {
		return 0, schemaErr
	}
	return schemaErr.Version, nil
}
