package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/sql"
)

// maxRoundInterval limits the growing pause between two rounds over the locked outboxes. Each round opens new connections.
const maxRoundInterval = 4 * time.Second

var errSchemaDropped = errors.New("the schema was dropped or renamed")

// runAll migrates all outboxes, and goes on after a failure. It makes one attempt for each, and then takes turns among those that are locked.
func (c *MigrateCommand) runAll(ctx context.Context, env *Env) error {
	var output sync.Mutex
	var finished atomic.Int64
	var migrators sync.Map // a *sql.Migrator for the name of each outbox
	try := func(ctx context.Context, conn *pgx.Conn, t target) (struct{}, error) {
		m, _ := migrators.LoadOrStore(t.name, &sql.Migrator{Schema: t.schema, Progress: func(line string) {
			output.Lock()
			defer output.Unlock()
			fmt.Fprintf(env.Stdout, "[%d done] %s: %s\n", finished.Load(), t.name, line)
		}})
		err := tryMigration(ctx, conn, t, m.(*sql.Migrator))
		if !errors.Is(err, sql.ErrLocked) {
			finished.Add(1)
		}
		return struct{}{}, err
	}
	latest, err := visitAll(ctx, &c.Database, &c.Choice, try)
	if err != nil {
		return err
	}
	var results []visitResult[struct{}]
	for wait := sql.MigrationRetryInterval; ; wait = min(2*wait, maxRoundInterval) {
		var locked []target
		for _, r := range latest {
			if errors.Is(r.err, sql.ErrLocked) {
				locked = append(locked, r.target)
			} else if !errors.Is(r.err, errSchemaDropped) {
				results = append(results, r)
			}
		}
		if len(locked) == 0 {
			return printMigrated(env, results)
		}
		select {
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("%s still locked: %w", formatOutboxCount(len(locked)), context.Cause(ctx)), printFailures(env, results))
		case <-time.After(wait):
		}
		latest = visitEach(ctx, locked, try)
	}
}

// tryMigration makes one attempt to migrate one of many outboxes.
func tryMigration(ctx context.Context, conn *pgx.Conn, t target, m *sql.Migrator) error {
	isMatch := sql.IsPattern(t.entry.Schema)
	if isMatch { // the search may be minutes old, and the migration would create a dropped schema again
		if found, err := findSchemas(ctx, conn, t); len(found) == 0 {
			return cmp.Or(err, errSchemaDropped)
		}
	}
	if err := t.checkMatch(ctx, conn); err != nil {
		return err
	}
	if err := m.Try(ctx, conn); err != nil {
		return explainMissingPrivilege(err, ownerRemedy)
	}
	return reportExposures(ctx, conn, t.schema, isMatch, m.Progress)
}

// printMigrated lists the failures, and returns an error if there are any. Otherwise it prints the number of outboxes.
func printMigrated(env *Env, results []visitResult[struct{}]) error {
	if err := printFailures(env, results); err != nil {
		return err
	}
	text := formatOutboxCount(len(results)) + " up to date"
	if len(results) == 0 {
		text = noOutboxText
	}
	_, err := fmt.Fprintln(env.Stdout, text)
	return err
}

// printFailures lists the failures, and returns an error if there are any.
func printFailures(env *Env, results []visitResult[struct{}]) error {
	failed := 0
	for _, r := range results {
		if r.err != nil {
			failed++
			fmt.Fprintf(env.Stderr, "%s: FAILED: %s\n", r.name, admin.AddOutboxFlag(r.err.Error(), r.name))
		}
	}
	if failed == 0 {
		return nil
	}
	return fmt.Errorf("%d of %s not migrated, see above; %d up to date", failed, formatOutboxCount(len(results)), len(results)-failed)
}
