package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/admin"
	"github.com/outbox-relay/outbox-relay/sql"
)

var errSchemaDropped = errors.New("the schema was dropped or renamed")

// runAll migrates all outboxes, and goes on after a failure. Locked outboxes come last, so that the others do not wait for them. runAll
// then waits for their locks, because the holder may be another migration.
func (c *MigrateCommand) runAll(ctx context.Context, env *Env) error {
	var output sync.Mutex
	var finished atomic.Int64
	printProgress := func(t target, line string) {
		output.Lock()
		defer output.Unlock()
		fmt.Fprintf(env.Stdout, "[%d done] %s: %s\n", finished.Load(), t.name, line)
	}
	migrateOne := func(ctx context.Context, conn *pgx.Conn, t target) (struct{}, error) {
		defer finished.Add(1)
		if sql.IsPattern(t.entry.Schema) { // the search may be minutes old, and migrate would create a dropped schema again
			if found, err := findSchemas(ctx, conn, t); len(found) == 0 {
				return struct{}{}, cmp.Or(err, errSchemaDropped)
			}
			if err := sql.CheckMatch(ctx, conn, t.schema); err != nil {
				return struct{}{}, err
			}
		}
		return struct{}{}, migrate(ctx, conn, t.schema, sql.IsPattern(t.entry.Schema), func(line string) { printProgress(t, line) })
	}
	results, err := visitAll(ctx, &c.Database, &c.Choice, func(ctx context.Context, conn *pgx.Conn, t target) (struct{}, error) {
		if err := admin.CheckNotLocked(ctx, conn, t.schema); err != nil {
			return struct{}{}, err
		}
		return migrateOne(ctx, conn, t)
	})
	if err != nil {
		return err
	}
	for i, r := range results {
		if lock, ok := errors.AsType[*admin.LockError](r.err); ok {
			printProgress(r.target, "may have to wait, because "+lock.Error())
			results[i] = visitEach(ctx, []target{r.target}, migrateOne)[0]
		}
	}
	results = slices.DeleteFunc(results, func(r visitResult[struct{}]) bool { return errors.Is(r.err, errSchemaDropped) })
	return printMigrated(env, results)
}

// printMigrated lists the failures, and returns an error if there are any. Otherwise it prints the number of outboxes.
func printMigrated(env *Env, results []visitResult[struct{}]) (err error) {
	failed := 0
	for _, r := range results {
		if r.err != nil {
			failed++
			fmt.Fprintf(env.Stderr, "%s: FAILED: %s\n", r.name, admin.AddOutboxFlag(r.err.Error(), r.name))
		}
	}
	switch {
	case failed > 0:
		return fmt.Errorf("%d of %s not migrated, see above; %d up to date", failed, formatOutboxCount(len(results)), len(results)-failed)
	case len(results) == 0:
		_, err = fmt.Fprintln(env.Stdout, noOutboxText)
	default:
		_, err = fmt.Fprintf(env.Stdout, "%s up to date\n", formatOutboxCount(len(results)))
	}
	return err
}
