package command

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// PruneCommand deletes old events now. The relay also deletes old events by itself, but only from time to time.
type PruneCommand struct {
	OlderThan *time.Duration `name:"older-than" placeholder:"DURATION" help:"Delete events that were PUBLISHED or DISCARDED longer ago than this; if not given, --retention."`
	DryRun    bool           `name:"dry-run" help:"Show how many events would be deleted, but delete none."`
	Retention time.Duration  `name:"retention" env:"OUTBOX_RETENTION" default:"72h" placeholder:"DURATION" help:"The relay's setting, used if --older-than is not given."`
	Output

	config.File     `group:"General:"`
	config.Database `group:"PostgreSQL:"`
	config.Choice   `group:"PostgreSQL:"`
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

// Run deletes the events in batches of some thousands, each in its own transaction.
func (c *PruneCommand) Run(ctx context.Context, env *Env) error {
	conn, err := connectToOutbox(ctx, &c.Database)
	if err != nil {
		return err
	}
	defer connection.Close(ctx, conn)
	if c.DryRun {
		o, err := admin.New(conn, c.Schema)
		if err != nil {
			return err
		}
		count, oldest, err := o.CountPrunable(ctx, *c.OlderThan)
		if err != nil {
			return err
		}
		return c.printCount(env, count, oldest)
	}
	pruned, err := scanner.PruneAll(ctx, conn, c.Schema, *c.OlderThan)
	if err != nil {
		return fmt.Errorf("%w; %s had been deleted before", err, formatEventCount(int(pruned.Deleted)))
	}
	if err := c.printCount(env, pruned.Deleted, nil); err != nil || pruned.Refused == 0 {
		return err
	}
	return fmt.Errorf("the database refuses to delete %s more, such as %s: %w", formatEventCount(int(pruned.Refused)), pruned.RefusedID, pruned.RefusalError)
}

// printCount prints the number of events that were deleted, or that --dry-run has found. With --dry-run, oldest is the time when the oldest
// of these events was published or discarded; otherwise it is nil.
func (c *PruneCommand) printCount(env *Env, count int64, oldest *time.Time) error {
	if c.isJSON() {
		return json.NewEncoder(env.Stdout).Encode(struct {
			Events int64      `json:"events"`
			DryRun bool       `json:"dry_run"`
			Oldest *time.Time `json:"oldest,omitempty"`
		}{count, c.DryRun, oldest})
	}
	text := formatEventCount(int(count))
	switch {
	case !c.DryRun:
		text += " deleted"
	case count == 0:
		text += " to delete"
	default:
		text += fmt.Sprintf(" would be deleted, the oldest was published or discarded at %s", admin.FormatTime(oldest))
	}
	_, err := fmt.Fprintln(env.Stdout, text)
	return err
}
