package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// PauseCommand pauses an event type or the whole outbox.
type PauseCommand struct{ PauseFlags }

// ResumeCommand ends a pause.
type ResumeCommand struct{ PauseFlags }

// PauseFlags are the flags of the commands pause and resume.
type PauseFlags struct {
	EventType *string `name:"event-type" placeholder:"TYPE" help:"Only events of exactly this type; if not given, the whole outbox."`
	Reason    string  `name:"reason" required:"" placeholder:"WHY" help:"Why you do this. It is saved in the audit table."`
	Output

	config.File     `group:"General:"`
	config.Database `group:"PostgreSQL:"`
	config.Choice   `group:"PostgreSQL:"`
}

// AfterApply checks the flags without using the database. Kong calls it after parsing.
func (c *PauseFlags) AfterApply() error {
	switch {
	case c.EventType != nil && *c.EventType == "": // such as --event-type="$TYPE" in a script that has not set the variable
		return errors.New("--event-type must not be empty; for the whole outbox, leave it out")
	case strings.TrimSpace(c.Reason) == "":
		return errors.New("missing flags: --reason=WHY")
	}
	return nil
}

// Run begins the pause.
func (c *PauseCommand) Run(ctx context.Context, env *Env) error {
	return c.run(ctx, env, (*admin.Outbox).Pause, "is paused; events in flight are still sent", "was paused already")
}

// Run ends the pause.
func (c *ResumeCommand) Run(ctx context.Context, env *Env) error {
	return c.run(ctx, env, (*admin.Outbox).Resume, "no longer has a pause of its own", "had no pause of its own, so nothing was changed")
}

// run calls change, and prints changedText or unchangedText, and then all pauses.
func (c *PauseFlags) run(ctx context.Context, env *Env,
	change func(*admin.Outbox, context.Context, *string, admin.ChangeOptions) (admin.PauseResult, error), changedText, unchangedText string,
) error {
	conn, err := connectToOutbox(ctx, &c.Database)
	if err != nil {
		return err
	}
	defer connection.Close(ctx, conn)
	o, err := admin.New(conn, c.Schema)
	if err != nil {
		return err
	}
	result, err := change(o, ctx, c.EventType, admin.ChangeOptions{Reason: c.Reason, OSUser: osUser()})
	if err != nil {
		return err
	}
	if c.isJSON() {
		return json.NewEncoder(env.Stdout).Encode(result)
	}
	text := unchangedText
	if result.Changed {
		text = changedText
	}
	_, err = fmt.Fprintf(env.Stdout, "%s %s\n\n%s", admin.DescribeScope(c.EventType), text,
		admin.AddOutboxFlag(formatPauses(result.Pauses), orEmpty(c.Outbox)))
	return err
}

// formatPauses returns lines that describe the pauses, and say how to end each.
func formatPauses(pauses []admin.Pause) string {
	if len(pauses) == 0 {
		return "nothing is paused\n"
	}
	var b strings.Builder
	b.WriteString("these pauses apply:\n")
	for _, p := range pauses {
		fmt.Fprintf(&b, "  %s\n    to end it: %s\n", p.Describe(), p.ResumeCommand())
	}
	return b.String()
}
