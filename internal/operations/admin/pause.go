package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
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
	return "outbox-relay resume --event-type=TYPE --reason WHY"
}

// PauseResult is the result of Outbox.Pause and Outbox.Resume.
type PauseResult struct {
	Changed bool    `json:"done"`   // false if the pause existed already, or if there was none to end
	Pauses  []Pause `json:"pauses"` // all pauses after the change
}

// Pause pauses the events of one type, or the whole outbox if eventType is nil. Events in flight are still sent. An empty type is an error.
func (o *Outbox) Pause(ctx context.Context, eventType *string, options ChangeOptions) (PauseResult, error) {
	return o.changePause(ctx, "pausing", o.sql.Pause, eventType, options)
}

// Resume ends the pause of one type, or that of the whole outbox if eventType is nil. Other pauses remain.
func (o *Outbox) Resume(ctx context.Context, eventType *string, options ChangeOptions) (PauseResult, error) {
	return o.changePause(ctx, "resuming", o.sql.Resume, eventType, options)
}

func (o *Outbox) changePause(ctx context.Context, operation, statement string, eventType *string, options ChangeOptions) (r PauseResult, err error) {
	if _, err = sql.ReadVersion(ctx, o.db, o.schema); err == nil {
		args := pgx.StrictNamedArgs{"event_type": eventType, "reason": options.Reason, "os_user": nullIfEmpty(options.OSUser)}
		r.Changed, err = queryRow(ctx, o, statement, args, pgx.RowTo[bool])
	}
	if err != nil {
		return r, fmt.Errorf("%s %s: %w", operation, DescribeScope(eventType), o.explain(ctx, err))
	}
	r.Pauses, err = o.Pauses(ctx)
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

// describePauses returns a text about each of d.Pauses, and how to end it.
func (d *Detail) describePauses() string {
	texts := make([]string, len(d.Pauses))
	for i, p := range d.Pauses {
		texts[i] = fmt.Sprintf("%s (to end the pause: %s)", p.Describe(), p.ResumeCommand())
	}
	return strings.Join(texts, ", and ")
}
