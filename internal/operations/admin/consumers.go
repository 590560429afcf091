package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/sql"
)

// ConsumerState is what the inbox knows about one consumer and one event.
type ConsumerState struct {
	Consumer  string    `json:"consumer"`
	State     string    `json:"state"`                // handled, failing, waiting or given_up
	At        time.Time `json:"at"`                   // when the event was handled, last failed, or was given up
	Attempts  int       `json:"attempts,omitempty"`   // number of failed attempts; omitted if the event was handled
	LastError string    `json:"last_error,omitempty"` // the consumer's error; omitted if the event was handled
	Queue     string    `json:"queue,omitempty"`      // the consumer's queue, if the event was given up and the consumer has named it
	// IsRedelivered is true if the event is given up, but an operator has since redelivered it to the consumer's queue, or to all queues.
	IsRedelivered bool `json:"redelivered_since,omitempty"`
}

// The values of ConsumerState.State besides handled, and of ConsumerFailures.State.
const (
	StateFailing = "failing"
	StateGivenUp = "given_up"
	StateWaiting = "waiting" // for another service

	StateGivenUpEarlier = "given_up_earlier" // more than a day ago; only in ConsumerFailures
)

// Describe returns what has happened, such as "given up after 10 attempts". It includes neither the consumer, the time nor the error.
func (c *ConsumerState) Describe() string {
	attempts := english.Plural(c.Attempts, "attempt", "")
	switch {
	case c.State == StateFailing:
		return "failing, " + attempts + " so far"
	case c.State == StateWaiting:
		return "waiting for another service"
	case c.State == StateGivenUp && c.IsRedelivered:
		return "given up after " + attempts + ", and redelivered since"
	case c.State == StateGivenUp:
		return "given up after " + attempts
	}
	return c.State
}

// GivenUpNote says which events FilterParams.GivenUpBy can't find.
const GivenUpNote = "a given-up event is found only if the consumer's inbox is in this schema, the consumer has called give_up, and the relay's " +
	"--retention is not over; for an inbox elsewhere, run list --given-up-by there"

// checkInboxNotLocked returns a *LockError if reading the inbox would have to wait, because any consumer can lock it for as long as it likes.
func (o *Outbox) checkInboxNotLocked(ctx context.Context) error {
	return checkTablesNotLocked(ctx, o.db, o.schema, []string{"inbox", "inbox_failures"}, false)
}

// readConsumers sets d.Consumers and d.ConsumersNote. It is no error if the inbox is locked or the role may not read it, because the rest of
// d is still of use. The note then says so.
func (d *Detail) readConsumers(ctx context.Context, o *Outbox) error {
	var states []ConsumerState
	err := o.checkInboxNotLocked(ctx)
	if err == nil {
		args := pgx.StrictNamedArgs{"event_id": d.ID.String()}
		states, err = query(ctx, o, o.sql.ShowConsumers, args, pgx.RowToStructByNameLax[ConsumerState])
	}
	if _, isLocked := errors.AsType[*LockError](err); isLocked || sql.ErrorCode(err) == "42501" { // insufficient_privilege
		d.ConsumersNote = "the inbox can't be read: " + o.explainPrivilege(ctx, err).Error()
		return nil
	}
	if err != nil {
		return fmt.Errorf("reading what the inbox knows about event %s: %w", d.ID, o.explain(ctx, err))
	}
	for i := range states {
		c := &states[i]
		c.IsRedelivered = c.State == StateGivenUp && slices.ContainsFunc(d.Timeline, func(e TimelineEntry) bool {
			return e.Outcome == "redelivered" && e.At.After(c.At) && (e.Queue == "" || e.Queue == c.Queue)
		})
	}
	d.Consumers = states
	d.ConsumersNote = "nothing is known of consumers whose inbox is not in this schema, or that give events up without calling give_up"
	if len(states) == 0 {
		d.ConsumersNote = "the inbox has no record of it; " + d.ConsumersNote
	}
	return nil
}

// explainNotFound returns a *NotFoundError with what the inbox knows about the event.
func (o *Outbox) explainNotFound(ctx context.Context, id uuid.UUID) error {
	d := &Detail{Event: Event{ID: id}}
	err := d.readConsumers(ctx, o)
	notFound := &NotFoundError{ID: id, Consumers: d.Consumers}
	if len(d.Consumers) > 0 {
		notFound.IsInboxOnly, err = queryRow(ctx, o, o.sql.IsInboxOnly, nil, pgx.RowTo[bool])
	}
	if err != nil {
		return err
	}
	return notFound
}

// MayHaveConsumers reports whether the event is or was PUBLISHED, or the inbox knows it. Otherwise people need not be told about consumers.
func (d *Detail) MayHaveConsumers() bool {
	return d.PublishedAt != nil || d.FirstPublished != nil || len(d.Consumers) > 0
}

// describePublished is nextStep for a PUBLISHED event. It names the consumer that most needs an operator, if there is one.
func (d *Detail) describePublished() (string, []setup.Remedy) {
	var givenUpBy []string
	var remedies []setup.Remedy
	var waiting string // about a consumer that may still handle the event
	for _, c := range d.Consumers {
		switch {
		case c.State == StateFailing:
			waiting = fmt.Sprintf("consumer %q is failing to handle it", c.Consumer)
		case c.State == StateWaiting:
			waiting = cmp.Or(waiting, fmt.Sprintf("consumer %q waits for another service", c.Consumer))
		case c.IsRedelivered:
			waiting = cmp.Or(waiting, fmt.Sprintf("consumer %q had given it up, and has not handled the redelivery yet", c.Consumer))
		case c.State == StateGivenUp:
			givenUpBy = append(givenUpBy, fmt.Sprintf("%q", c.Consumer))
			remedies = append(remedies, suggest(fmt.Sprintf("fix consumer %q, then", c.Consumer), redeliverTo(c.Queue), d.ID)...)
		}
	}
	sendAgain := suggest("to send it again", "redeliver", d.ID)
	switch {
	case len(givenUpBy) > 0:
		return "PUBLISHED, but given up by " + english.PluralWord(len(givenUpBy), "consumer", "") + " " + english.WordSeries(givenUpBy, "and"), remedies
	case waiting != "":
		return "PUBLISHED, but " + waiting, sendAgain
	}
	return "PUBLISHED: RabbitMQ has confirmed it, and the relay does nothing more", sendAgain
}

// redeliverTo returns the command redeliver with the flag for a queue, or without it if queue is empty.
func redeliverTo(queue string) string {
	switch {
	case queue == "":
		return "redeliver"
	case plainName.MatchString(queue):
		return "redeliver --queue=" + queue
	}
	return "redeliver --queue=QUEUE"
}
