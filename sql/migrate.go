package sql

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"time"

	"github.com/jackc/pgx/v5"
)

// Migrate creates the schema if it does not exist, and applies the migrations that it lacks. It does not change a schema whose version is
// newer than this build. Migrate calls progress, which may be nil, with a line of text before each migration and before it waits. Several
// processes may call Migrate at the same time. In that case one of them migrates, and the others wait for it.
//
// If the schema has another program's table events or schema_version, Migrate changes nothing, and returns an error.
func Migrate(ctx context.Context, conn *pgx.Conn, schema string, progress func(line string)) (err error) {
	if err := CheckSchemaName(schema); err != nil {
		return fmt.Errorf("schema %q: %w", schema, err)
	}
	if progress == nil {
		progress = func(string) {}
	}
	// Each migration takes this lock, too. It is taken here already, so that the version can't change after it was read.
	const key = "pg_catalog.hashtextextended($1, 1)"
	if err := lockMigrations(ctx, conn, key, schema, progress); err != nil {
		return fmt.Errorf("waiting for other migrations to end: %w", err)
	}
	defer func() {
		_, unlockErr := conn.Exec(context.WithoutCancel(ctx), "select pg_catalog.pg_advisory_unlock("+key+")", schema)
		err = errors.Join(err, unlockErr)
	}()
	version, err := ReadVersion(ctx, conn, schema)
	if schemaErr, ok := errors.AsType[*SchemaError](err); ok && !schemaErr.IsRefused() {
		version = schemaErr.Version
	} else if err != nil {
		return err
	}
	switch {
	case version > Version():
		progress(fmt.Sprintf("schema %s has version %d, which is newer than this program's %d: it stays as it is", schema, version, Version()))
	case version == Version():
		progress(fmt.Sprintf("schema %s is up to date, version %d", schema, version))
	}
	for next := version + 1; next <= Version(); next++ {
		statement, err := loadMigration(schema, next)
		if err != nil {
			return err
		}
		progress(fmt.Sprintf("schema %s: applying version %d, %s", schema, next, path.Base(migrationFiles()[next-1])))
		if _, err := conn.Exec(ctx, statement); err != nil {
			return fmt.Errorf("migrating schema %q to version %d: %w", schema, next, err)
		}
	}
	return nil
}

// lockMigrations takes the advisory lock that lets only one process migrate. It tries again and again, instead of waiting in a statement,
// because a statement that waits holds back vacuum, and may be ended by a timeout.
func lockMigrations(ctx context.Context, conn *pgx.Conn, key, schema string, progress func(string)) error {
	for waited := false; ; waited = true {
		var locked bool
		err := conn.QueryRow(ctx, "select pg_catalog.pg_try_advisory_lock("+key+")", schema).Scan(&locked)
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

// loadMigration returns the statement that brings a schema from the previous version to this one.
func loadMigration(schema string, version int32) (string, error) {
	text, err := files.ReadFile(migrationFiles()[version-1])
	if err != nil {
		return "", fmt.Errorf("reading embedded migrations: %w", err)
	}
	return renderMigration(schema, version, string(text))
}

// renderMigration fills in the template of a migration, and puts the result into apply_migration.sql.
func renderMigration(schema string, version int32, text string) (string, error) {
	const name = "statement/apply_migration.sql"
	apply, err := files.ReadFile(name)
	if err != nil {
		return "", fmt.Errorf("reading embedded SQL: %w", err)
	}
	data := templateData(schema)
	body, err := render(fmt.Sprint("migration ", version), text, data)
	if err != nil {
		return "", err
	}
	data["version"], data["body"] = version, body
	return render(name, string(apply), data)
}

// PrintMigrations writes the SQL of all migrations to w, without connecting to a database. Like Migrate, this SQL applies only the migrations
// that the schema lacks. It neither begins nor ends a transaction, so other migration tools can run it in theirs.
func PrintMigrations(w io.Writer, schema string) error {
	if err := CheckSchemaName(schema); err != nil {
		return fmt.Errorf("schema %q: %w", schema, err)
	}
	for previous := range Version() {
		statement, err := loadMigration(schema, previous+1)
		if err != nil {
			return err
		}
		if _, err := io.WriteString(w, statement); err != nil {
			return err
		}
	}
	return nil
}

// Version returns the newest version of the schema that this build knows. It is the number of migrations.
func Version() int32 { return int32(len(migrationFiles())) }

// migrationFiles returns the paths of the migrations, in the order of their versions.
func migrationFiles() []string {
	paths, err := fs.Glob(files, "migration/*.sql")
	if err != nil {
		panic(err) // impossible, because the pattern is a valid constant
	}
	return paths
}
