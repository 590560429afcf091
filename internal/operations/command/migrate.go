package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/sql"
)

// MigrateCommand creates or upgrades the schema of the outbox to the version that this program needs. Several processes may run it at the
// same time.
type MigrateCommand struct {
	Print  bool `help:"Only print the SQL of all migrations, without connecting to the database."`
	Grants bool `help:"Only print SQL for psql that creates four roles with the privileges that each needs. With a pattern, each outbox gets roles of its own for producers and consumers."`

	Tenant *string `placeholder:"NAME" help:"With --grants: give producers and consumers the roles outbox_writer_NAME and outbox_consumer_NAME, instead of those that all outboxes share."`

	OutboxFlags
}

// maxRoundInterval limits the growing pause between two rounds over the locked outboxes. Each round opens new connections.
const maxRoundInterval = 4 * time.Second

var errSchemaDropped = errors.New("the schema was dropped or renamed")

// Run applies the missing migrations, and prints a line for each. It makes one attempt for each outbox, and then takes turns among those
// that are locked.
func (c *MigrateCommand) Run(ctx context.Context, env *Env) error {
	switch {
	case c.Tenant != nil && !c.Grants:
		return &UsageError{"--tenant needs --grants"}
	case c.IsMany && (c.Print || c.Tenant != nil):
		return errNeedsOneOutbox
	case c.Print:
		return sql.PrintMigrations(env.Stdout, c.ChosenSchema)
	case c.Grants && len(c.ChosenEntries) > 1:
		return &UsageError{"the SQL is for one database: choose one entry of the list with --outbox NAME"}
	}
	outboxes, err := c.findOutboxes(ctx)
	if err != nil {
		return err
	}
	if c.Grants {
		return c.printGrants(ctx, env, outboxes)
	}
	printDatabase(env.Stdout, outboxes)
	p := progress{w: env.Stdout, total: len(outboxes)}
	migrators := map[*outbox]*sql.Migrator{}
	for _, o := range outboxes {
		migrators[o] = &sql.Migrator{Schema: o.schema, Progress: func(line string) { p.print(o, line) }}
	}
	for pending, wait := outboxes, sql.MigrationRetryInterval; ; wait = min(2*wait, maxRoundInterval) {
		forEach(ctx, pending, func(ctx context.Context, conn *pgx.Conn, o *outbox) (_ struct{}, err error) {
			if err = tryMigration(ctx, conn, o, migrators[o]); !errors.Is(err, sql.ErrLocked) {
				p.done.Add(1)
			}
			return struct{}{}, err
		})
		pending = slices.DeleteFunc(slices.Clone(pending), func(o *outbox) bool { return !errors.Is(o.err, sql.ErrLocked) })
		if len(pending) == 0 || !chans.Sleep(ctx, wait, nil) {
			break
		}
		for _, o := range pending {
			o.err = nil
		}
	}
	outboxes = slices.DeleteFunc(outboxes, func(o *outbox) bool { return errors.Is(o.err, errSchemaDropped) })
	if err = checkFailures(outboxes); len(outboxes) == 0 {
		fmt.Fprintln(env.Stdout, noOutboxText)
	} else if err == nil && c.IsMany {
		fmt.Fprintln(env.Stdout, formatOutboxCount(len(outboxes))+" up to date")
	}
	return err
}

// ownerRemedy is the remedy if a migration lacks a privilege.
const ownerRemedy = "connect as the role that owns the schema, or as the owner of the database if there is no schema yet"

// tryMigration makes one attempt to migrate an outbox.
func tryMigration(ctx context.Context, conn *pgx.Conn, o *outbox, m *sql.Migrator) error {
	if o.isOneOfMany { // a migration bypasses the tracers of pgx, and so statementDeadline
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, statementTimeout)
		defer cancel()
	}
	if o.isOneOfMany && o.isMatch() { // the search may be minutes old, and the migration would create a dropped schema again
		if found, err := findSchemas(ctx, conn, o); len(found) == 0 {
			return cmp.Or(err, errSchemaDropped)
		}
	}
	if err := o.checkMatch(ctx, conn); err != nil {
		return err
	}
	if err := m.Try(ctx, conn); isMissingPrivilege(err) {
		return fmt.Errorf("%w; %s", err, ownerRemedy)
	} else if err != nil {
		return err
	}
	lone, err := sql.FindLoneOwner(ctx, conn, o.schema)
	if err != nil {
		return err
	}
	if lone != nil {
		m.Progress("warning: " + lone.Text + "; to fix it: " + lone.Remedy)
	}
	// Default privileges may have let untrusted roles in. That is an error if a pattern has found the schema, and otherwise a warning.
	if o.isMatch() {
		return o.checkMatch(ctx, conn)
	}
	exposures, err := sql.FindExposures(ctx, conn, o.schema)
	if len(exposures) > 0 {
		e := sql.JoinExposures(exposures)
		m.Progress("warning: " + e.Text + "; to fix it: " + e.Remedy)
	}
	return err
}

// printGrants prints the SQL of --grants. An outbox of a pattern never gets the shared roles of producers and consumers, because these would
// open each tenant to all others. Its roles have the whole name of the outbox, because the part that * matches may be the same for two.
func (c *MigrateCommand) printGrants(ctx context.Context, env *Env, outboxes []*outbox) error {
	if c.IsMany { // leave out schemas that are not trusted or not migrated
		forEachOpen(ctx, outboxes, func(a *admin.Outbox, _ *outbox) (*admin.Outbox, error) { return a, nil })
	}
	for _, o := range outboxes {
		var statements string
		var err error
		switch {
		case o.err != nil:
		case c.Tenant != nil:
			if statements, err = sql.TenantGrantStatements(o.schema, *c.Tenant); err != nil {
				return &UsageError{"--tenant " + err.Error()}
			}
		case (o.isMatch() || c.IsMany) && c.mayShareRoles(o.entry):
			o.err = fmt.Errorf("its roles could have the same names as those of another entry: use %s --grants --tenant NAME", o.suggest("migrate"))
		case o.isMatch() || c.IsMany:
			if statements, err = sql.OwnGrantStatements(o.schema, rolePrefix(o.entry)+o.schema); err != nil {
				o.err = fmt.Errorf("the roles can't have the outbox's name, which %w: use %s --grants --tenant NAME", err, o.suggest("migrate"))
			}
		default:
			statements = sql.GrantStatements(o.schema)
		}
		if _, err := io.WriteString(env.Stdout, statements); err != nil {
			return err
		}
	}
	return checkFailures(outboxes)
}

// rolePrefix returns what stands before the schema in the names of the roles of an entry's outboxes.
func rolePrefix(e *config.Entry) string {
	if e.Name == "" {
		return ""
	}
	return strings.ReplaceAll(e.Name, "-", "_") + "_"
}

// mayShareRoles reports whether the role names of e could collide with those of another entry. For example, the entry "eu" with the schema
// "west_a" and the entry "eu-west" with the schema "a" would get the same names.
func (c *MigrateCommand) mayShareRoles(e *config.Entry) bool {
	return slices.ContainsFunc(c.Entries(), func(other config.Entry) bool {
		a, b := rolePrefix(e), rolePrefix(&other)
		return other.Name != e.Name && (strings.HasPrefix(a, b) || strings.HasPrefix(b, a))
	})
}
