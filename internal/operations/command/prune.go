package command

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// PruneCommand deletes old events now. The relay also deletes old events by itself, but only from time to time.
type PruneCommand struct {
	OlderThan *time.Duration `name:"older-than" placeholder:"DURATION" help:"Delete events that were PUBLISHED or DISCARDED longer ago than this; if not given, --retention."`
	DryRun    bool           `name:"dry-run" help:"Show how many events would be deleted, but delete none."`
	Retention time.Duration  `name:"retention" env:"OUTBOX_RETENTION" default:"72h" placeholder:"DURATION" help:"The relay's setting, used if --older-than is not given."`
	Output
	OutboxFlags
}

// AfterApply sets the default of --older-than, and checks the value. Kong calls it after parsing.
func (c *PruneCommand) AfterApply(l *config.Loader) error {
	if c.OlderThan == nil {
		c.OlderThan = &c.Retention
	}
	if *c.OlderThan < 0 {
		l.AddProblem("older-than", *c.OlderThan, "must not be negative")
	}
	return nil
}

// pruneResult is the JSON output of prune.
type pruneResult struct {
	Events int64      `json:"events"` // number of events that were deleted, or that --dry-run has found
	DryRun bool       `json:"dry_run"`
	Oldest *time.Time `json:"oldest,omitempty"` // with --dry-run, when the oldest of them was published or discarded
}

// Run deletes the events in batches of some thousands, each in its own transaction.
func (c *PruneCommand) Run(ctx context.Context, env *Env) error {
	outboxes, err := c.findOutboxesToChange(ctx)
	if err != nil {
		return err
	}
	printDatabaseOnTerminal(env, outboxes)
	p := progress{w: c.text(env), total: len(outboxes)}
	results := forEach(ctx, outboxes, func(ctx context.Context, conn *pgx.Conn, o *outbox) (*pruneResult, error) {
		a, err := o.open(ctx, conn)
		if err != nil {
			return nil, err
		}
		if !c.DryRun {
			pruned, err := scanner.PruneAll(ctx, conn, o.schema, *c.OlderThan)
			p.printResult(o, formatEventCount(pruned.Deleted)+" deleted")
			if err == nil && pruned.Refused > 0 {
				err = fmt.Errorf("the database refuses to delete %d more, such as %s: %w", pruned.Refused, pruned.RefusedID, pruned.RefusalError)
			}
			return &pruneResult{Events: pruned.Deleted}, err
		}
		count, oldest, err := a.CountPrunable(ctx, *c.OlderThan)
		switch {
		case err != nil:
			return nil, err
		case count == 0:
			p.printResult(o, "0 events to delete")
		default:
			p.printResult(o, formatEventCount(count)+" would be deleted, the oldest was published or discarded at "+admin.FormatTime(oldest))
		}
		return &pruneResult{count, true, oldest}, nil
	})
	return finish(env, c.Output, &c.OutboxFlags, outboxes, results)
}
