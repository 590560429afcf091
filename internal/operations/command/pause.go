package command

import (
	"context"
	"fmt"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// PauseCommand pauses an event type or the whole outbox.
type PauseCommand struct{ PauseFlags }

// ResumeCommand ends a pause.
type ResumeCommand struct{ PauseFlags }

// PauseFlags are the flags of the commands pause and resume.
type PauseFlags struct {
	EventType *string `name:"event-type" placeholder:"TYPE" help:"Only events of exactly this type; if not given, the whole outbox."`
	Reason    string  `name:"reason" placeholder:"WHY" help:"Why you do this; required, except with --dry-run. It is saved in the audit table."`
	DryRun    bool    `name:"dry-run" help:"Show what would be changed, but change nothing."`
	Output
	OutboxFlags
}

// Run begins the pause.
func (c *PauseCommand) Run(ctx context.Context, env *Env) error { return c.run(ctx, env, "pause") }

// Run ends the pause.
func (c *ResumeCommand) Run(ctx context.Context, env *Env) error { return c.run(ctx, env, "resume") }

// run prints the result for each outbox, and the pauses that apply afterwards.
func (c *PauseFlags) run(ctx context.Context, env *Env, action string) error {
	change := &admin.PauseChange{Request: admin.Request{Action: action, Reason: c.Reason, By: osUser(), DryRun: c.DryRun}, EventType: c.EventType}
	if err := change.Check(); err != nil {
		return &UsageError{err.Error()}
	}
	outboxes, err := c.findOutboxesToChange(ctx)
	if err != nil {
		return err
	}
	printDatabaseOnTerminal(env, outboxes)
	p := progress{w: c.text(env), total: len(outboxes)}
	results := forEachOpen(ctx, outboxes, func(a *admin.Outbox, o *outbox) (*admin.PauseResult, error) {
		result, err := a.ChangePause(ctx, change)
		if err != nil {
			return nil, err
		}
		text := change.Describe(result) + "\n"
		if !c.IsMany || action == "resume" && len(result.Pauses) > 0 { // of many outboxes, only those that are still paused
			text += formatPauses(result.Pauses, o)
		}
		p.printResult(o, text)
		return &result, nil
	})
	return finish(env, c.Output, &c.OutboxFlags, outboxes, results)
}

// formatPauses returns lines that describe the pauses, and say how to end each.
func formatPauses(pauses []admin.Pause, o *outbox) string {
	if len(pauses) == 0 {
		return "nothing is paused\n"
	}
	text := "these pauses apply:\n"
	for _, p := range pauses {
		text += fmt.Sprintf("  %s\n    to end it: %s\n", p.Describe(), setup.AddOutboxFlag(p.ResumeCommand(), o.name, o.schema))
	}
	return text
}
