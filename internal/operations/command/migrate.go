package command

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/sql"
)

// MigrateCommand creates or upgrades the schema of the outbox to the version that this program needs. Several processes may run it at the
// same time.
type MigrateCommand struct {
	Print  bool `help:"Only print the SQL of all migrations, without connecting to the database."`
	Grants bool `help:"Only print SQL for psql that creates four roles with the privileges that each needs, without connecting to the database."`

	Tenant *string `placeholder:"NAME" help:"With --grants: give producers and consumers the roles outbox_writer_NAME and outbox_consumer_NAME, instead of those that all outboxes share."`

	config.File     `group:"General:"`
	config.Database `group:"PostgreSQL:"`
	config.Choice   `group:"PostgreSQL:"`
}

// Run applies the missing migrations, and prints a line for each.
func (c *MigrateCommand) Run(ctx context.Context, env *Env) error {
	if c.HasMany() {
		if c.Print || c.Grants {
			return errManyOutboxes
		}
		return c.runAll(ctx, env)
	}
	if c.Print {
		return sql.PrintMigrations(env.Stdout, c.Schema)
	}
	if c.Grants {
		return c.printGrants(env.Stdout, c.Schema)
	}
	conn, err := connect(ctx, &c.Database)
	if err != nil {
		return err
	}
	defer connection.Close(ctx, conn)
	progress := func(line string) { fmt.Fprintln(env.Stdout, line) }
	if err := sql.Migrate(ctx, conn, c.Schema, progress); err != nil {
		return explainMissingPrivilege(err, ownerRemedy)
	}
	return reportExposures(ctx, conn, c.Schema, c.IsMatch, progress)
}

// ownerRemedy is the remedy if a migration lacks a privilege.
const ownerRemedy = "connect as the role that owns the schema, or as the owner of the database if there is no schema yet"

// reportExposures reports untrusted roles that could put code into an outbox: as an error if a pattern has found the schema (isMatch), and
// otherwise as a warning. Call it after the migration, because default privileges may have let them in.
func reportExposures(ctx context.Context, conn *pgx.Conn, schema string, isMatch bool, progress func(line string)) error {
	if isMatch {
		return sql.CheckMatch(ctx, conn, schema)
	}
	exposures, err := sql.FindExposures(ctx, conn, schema)
	if len(exposures) > 0 {
		e := sql.JoinExposures(exposures)
		progress("warning: " + e.Text + "; to fix it: " + e.Remedy)
	}
	return err
}
