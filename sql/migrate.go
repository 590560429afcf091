package sql

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/tern/v2/migrate"
)

// Migrate creates the schema if it does not exist, and applies the migrations that it lacks. It does not change a schema whose version is
// newer than this build. Migrate calls progress, which may be nil, with a line of text before each migration and before it waits. Several
// processes may call Migrate at the same time. In that case one of them migrates, and the others wait for it.
//
// If the schema is from a pre-release build, Migrate changes nothing, and returns a *SchemaError.
func Migrate(ctx context.Context, conn *pgx.Conn, schema string, progress func(line string)) (err error) {
	if err := CheckSchemaName(schema); err != nil {
		return fmt.Errorf("schema %q: %w", schema, err)
	}
	if progress == nil {
		progress = func(string) {}
	}
	quoted := pgx.Identifier{schema}.Sanitize()
	// Take an advisory lock first, because two sessions that run `create schema if not exists` at the same time can both try to create the
	// schema.
	const key = "pg_catalog.hashtextextended($1, 1)"
	if err := lockMigrations(ctx, conn, key, schema, progress); err != nil {
		return fmt.Errorf("waiting for other migrations to end: %w", err)
	}
	defer func() {
		_, unlockErr := conn.Exec(context.WithoutCancel(ctx), "select pg_catalog.pg_advisory_unlock("+key+")", schema)
		err = errors.Join(err, unlockErr)
	}()
	var exists bool
	if err := conn.QueryRow(ctx, "select exists (select from pg_namespace where nspname = $1)", schema).Scan(&exists); err != nil {
		return fmt.Errorf("looking for schema %s: %w", quoted, err)
	}
	if !exists {
		if _, err := conn.Exec(ctx, "create schema "+quoted); err != nil {
			return fmt.Errorf("creating schema %s: %w", quoted, err)
		}
	}
	_, versionErr := ReadVersion(ctx, conn, schema)
	if schemaErr, ok := errors.AsType[*SchemaError](versionErr); ok && schemaErr.isPreRelease() {
		return schemaErr
	}
	m, err := migrate.NewMigrator(ctx, conn, quoted+".schema_version")
	if err != nil {
		return fmt.Errorf("creating table %s.schema_version: %w", quoted, err)
	}
	if err := loadMigrations(m, schema); err != nil {
		return err
	}
	switch version, err := m.GetCurrentVersion(ctx); {
	case err != nil:
		return fmt.Errorf("reading the version of schema %s: %w", quoted, err)
	case version > 0 && versionErr != nil && !errors.As(versionErr, new(*SchemaError)):
		return versionErr
	case version > Version():
		progress(fmt.Sprintf("schema %s has version %d, which is newer than this program's %d: it stays as it is", schema, version, Version()))
		return nil
	case version == Version():
		progress(fmt.Sprintf("schema %s is up to date, version %d", schema, version))
	case version == 0:
		if err := conn.QueryRow(ctx, "select pg_catalog.to_regclass($1) is not null", quoted+".events").Scan(&exists); err != nil {
			return fmt.Errorf("looking for table %s.events: %w", quoted, err)
		}
		if exists { // for example after `pg_dump --schema-only`
			return fmt.Errorf("schema %s has a table events, but %[1]s.schema_version contains no version. If this outbox was restored without its "+
				"data, copy the version from the original database (update %[1]s.schema_version set version = N), and migrate again. If the table "+
				"belongs to another program, choose another --schema", quoted)
		}
	}
	m.OnStart = func(version int32, name, _, _ string) {
		progress(fmt.Sprintf("schema %s: applying version %d, %s", schema, version, name))
	}
	if err := m.Migrate(ctx); err != nil {
		return fmt.Errorf("migrating schema %s: %w", quoted, err)
	}
	return nil
}

// lockMigrations takes the advisory lock that lets only one process migrate. It tries again and again, instead of waiting in a statement,
// because a statement that waits holds back vacuum, and may be ended by a timeout.
func lockMigrations(ctx context.Context, conn *pgx.Conn, key, schema string, progress func(string)) error {
	for waited := false; ; waited = true {
		var locked bool
		err := conn.QueryRow(ctx, "select pg_try_advisory_lock("+key+")", schema).Scan(&locked)
		if err != nil || locked {
			return err
		}
		if !waited {
			progress("waiting for another migration to end")
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// loadMigrations reads the embedded migrations into m, and fills in the name of the schema.
func loadMigrations(m *migrate.Migrator, schema string) error {
	m.Data = templateData(schema)
	dir, err := fs.Sub(files, "migration")
	if err != nil {
		return fmt.Errorf("reading embedded migrations: %w", err)
	}
	if err := m.LoadMigrations(dir); err != nil {
		return fmt.Errorf("reading embedded migrations: %w", err)
	}
	return nil
}

// PrintMigrations writes the SQL that Migrate would execute in an empty database to w. It does not connect to a database.
func PrintMigrations(w io.Writer, schema string) error {
	if err := CheckSchemaName(schema); err != nil {
		return fmt.Errorf("schema %q: %w", schema, err)
	}
	m, err := migrate.NewMigrator(context.Background(), nil, "")
	if err != nil {
		return fmt.Errorf("reading embedded migrations: %w", err)
	}
	if err := loadMigrations(m, schema); err != nil {
		return err
	}
	quoted := pgx.Identifier{schema}.Sanitize()
	fmt.Fprintf(w, "create schema if not exists %s;\n\ncreate table %s.schema_version (version int4 not null);\n", quoted, quoted)
	fmt.Fprintf(w, "insert into %s.schema_version values (0);\n", quoted)
	for _, step := range m.Migrations {
		_, err = fmt.Fprintf(w, "\n-- %s\nbegin;\n%s\nupdate %s.schema_version set version = %d;\ncommit;\n", step.Name, step.UpSQL, quoted, step.Sequence)
	}
	return err
}

// Version returns the newest version of the schema that this build knows. It is the number of migrations.
func Version() int32 {
	migrations, err := fs.Glob(files, "migration/*.sql")
	if err != nil {
		panic(err) // impossible, because the pattern is a valid constant
	}
	return int32(len(migrations))
}
