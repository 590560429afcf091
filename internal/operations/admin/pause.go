package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype/zeronull"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Pause keeps relays from sending the events of one type, or all events.
type Pause struct {
	EventType *string   `json:"event_type"` // null if the whole outbox is paused
	PausedAt  time.Time `json:"paused_at"`
	Age       float64   `json:"age_seconds"`
	DBUser    string    `json:"db_user"` // the operator's database role
	OSUser    *string   `json:"os_user"` // the operator's name as the client gave it, or null
	Reason    string    `json:"reason"`
}

// DescribeScope returns `event type "order.placed"`, or "the outbox" if eventType is nil.
func DescribeScope(eventType *string) string {
	if eventType == nil {
		return "the outbox"
	}
	return fmt.Sprintf("event type %q", *eventType)
}

// Describe returns what is paused, since when, by whom and why. The text contains no control characters.
func (p *Pause) Describe() string {
	by := p.DBUser
	if p.OSUser != nil {
		by = *p.OSUser
	}
	return fmt.Sprintf("%s was paused %s ago by %q: %q", DescribeScope(p.EventType), FormatDuration(event.ToDuration(p.Age)), by, p.Reason)
}

// ResumeCommand returns the shell command that ends the pause.
func (p *Pause) ResumeCommand() string {
	switch {
	case p.EventType == nil:
		return "outbox-relay resume --reason WHY"
	case plainName.MatchString(*p.EventType):
		return "outbox-relay resume --event-type=" + *p.EventType + " --reason WHY"
	}
	return "outbox-relay resume --event-type=" + setup.QuoteName(*p.EventType, "TYPE") + " --reason WHY"
}

// PauseChange is a request to pause or resume.
type PauseChange struct {
	Request
	EventType *string `json:"event_type"` // nil for the whole outbox
}

// Check returns a *ParamError if the change is invalid. ChangePause calls it, too.
func (c *PauseChange) Check() error {
	e := &ParamError{}
	if c.EventType != nil {
		e.require(*c.EventType != "", "name the event type; for the whole outbox, leave it out")
		e.require(c.Action == "resume" || !strings.ContainsAny(*c.EventType, "*#"), "the event type can't be a pattern: pause each type by its name")
	}
	c.check(e)
	return e.orNil()
}

// PauseResult is the result of ChangePause.
type PauseResult struct {
	Changed bool    `json:"done"`              // false if the pause existed already, or if there was none to end
	Pauses  []Pause `json:"pauses"`            // all pauses after the change
	Warning string  `json:"warning,omitempty"` // set if the paused type may be misspelt
}

// Describe returns lines that sum up the result of the change.
func (c *PauseChange) Describe(r PauseResult) string {
	text := "no longer has a pause of its own"
	switch {
	case !r.Changed && c.Action == "pause":
		text = "was paused already"
	case !r.Changed:
		text = "had no pause of its own, so nothing was changed"
	case c.DryRun:
		text = "would be " + c.Action + "d"
	case c.Action == "pause":
		text = "is paused; events in flight are still sent"
	}
	if r.Warning != "" {
		text += "\nwarning: " + r.Warning
	}
	return DescribeScope(c.EventType) + " " + text
}

// ChangePause begins or ends a pause. Events in flight are still sent, and other pauses remain. In a dry run, Changed says what would happen.
func (o *Outbox) ChangePause(ctx context.Context, c *PauseChange) (r PauseResult, err error) {
	if err := c.Check(); err != nil {
		return r, err
	}
	statement, isKnown := o.sql.Pause, true
	if c.Action == "resume" {
		statement = o.sql.Resume
	}
	if _, err = sql.ReadVersion(ctx, o.db, o.schema); err == nil && !c.DryRun {
		args := pgx.StrictNamedArgs{"event_type": c.EventType, "reason": c.Reason, "os_user": zeronull.Text(c.By)}
		r.Changed, err = queryRow(ctx, o, statement, args, pgx.RowTo[bool])
	}
	if err == nil && c.Action == "pause" && c.EventType != nil {
		isKnown, err = queryRow(ctx, o, o.sql.HasEventType, pgx.StrictNamedArgs{"event_type": c.EventType}, pgx.RowTo[bool])
	}
	if err != nil {
		return r, fmt.Errorf("changing the pause of %s: %w", DescribeScope(c.EventType), o.explain(ctx, err))
	}
	if !isKnown {
		r.Warning = "no recent event has this type: check its spelling"
	}
	if r.Pauses, err = o.Pauses(ctx); c.DryRun {
		exists := slices.ContainsFunc(r.Pauses, func(p Pause) bool { return DescribeScope(p.EventType) == DescribeScope(c.EventType) })
		r.Changed = exists == (c.Action == "resume")
	}
	return r, err
}

// Pauses returns all pauses, that of the whole outbox first.
func (o *Outbox) Pauses(ctx context.Context) ([]Pause, error) {
	pauses, err := query(ctx, o, o.sql.ListPauses, nil, pgx.RowToStructByName[Pause])
	if err != nil {
		return nil, fmt.Errorf("reading the pauses: %w", o.explain(ctx, err))
	}
	return pauses, nil
}

// readPauses sets d.Pauses.
func (d *Detail) readPauses(ctx context.Context, o *Outbox) error {
	d.Pauses = []Pause{}
	if d.Status != event.Pending && d.Status != event.Failed {
		return nil
	}
	pauses, err := o.Pauses(ctx)
	d.Pauses = slices.DeleteFunc(pauses, func(p Pause) bool {
		return p.EventType != nil && *p.EventType != d.Type && (d.Earlier == nil || *p.EventType != d.Earlier.Type)
	})
	return err
}

// describePauses completes a sentence with a text about each of d.Pauses, and returns how to end them.
func (d *Detail) describePauses(beginning string) (sentence string, remedies []setup.Remedy) {
	var texts []string
	for _, p := range d.Pauses {
		texts, remedies = append(texts, p.Describe()), append(remedies, setup.Remedy{Text: "to end the pause", Command: p.ResumeCommand()})
	}
	return beginning + strings.Join(texts, ", and "), remedies
}
