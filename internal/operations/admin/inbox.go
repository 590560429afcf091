package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/sql"
)

// ConsumerFailures describes the events of one consumer that are in one state. sql/fragment/consumer_counts.sql says
// which events count.
type ConsumerFailures struct {
	Consumer     string `json:"consumer"`
	State        string `json:"state"` // failing, waiting, given_up or given_up_earlier
	Events       int64  `json:"events"`
	IsLowerBound bool   `json:"at_least"` // whether there were too many rows to count them all; Events may then be 0

	// The other fields are empty if the database role may only count, as that of a relay.
	WaitingSince *time.Time `json:"waiting_since,omitempty"` // the start of the longest wait
	LastFailedAt *time.Time `json:"last_failed_at,omitempty"`
	LastEventID  string     `json:"last_event_id,omitempty"`
	LastError    string     `json:"last_error,omitempty"`
	IsInOutbox   bool       `json:"-"` // whether this outbox has the last event
}

// IsProblem reports whether an operator should look at the events. Otherwise they are only counted.
func (c ConsumerFailures) IsProblem() bool { return c.Events > 0 && c.State != StateGivenUpEarlier }

// Describe returns a sentence such as: consumer "billing" is failing to handle 3 events.
func (c ConsumerFailures) Describe() string {
	events := english.Plural(int(c.Events), "event", "")
	if c.IsLowerBound {
		events = "at least " + events
	}
	if c.Events == 0 {
		events = "many events"
	}
	text := fmt.Sprintf("consumer %q ", c.Consumer)
	switch c.State {
	case StateFailing:
		text += "is failing to handle " + events
	case StateWaiting:
		text += "has " + events + " waiting for another service"
	case StateGivenUp:
		text += "has given up " + events + " in the last day"
	default:
		text += "gave up " + events + " more than a day ago"
	}
	if c.WaitingSince != nil {
		text += ", since " + c.WaitingSince.UTC().Format(time.RFC3339)
	}
	if c.Events == 0 {
		text += ", and has since handled at least the last 1000"
	}
	if !c.IsProblem() && c.State != StateFailing && c.State != StateWaiting {
		text += "; `list --given-up-by` shows those that are left"
	}
	return text
}

// errInboxDenied means that the database role may not even count the rows of the inbox.
var errInboxDenied = errors.New("the role lacks privileges; as the schema's owner run the SQL that " +
	"`outbox-relay migrate --grants` prints, with the same --schema, and for a tenant's outbox with --tenant NAME")

// readInbox sets the fields of s that describe consumers. It is no error if the inbox is locked or the role may not
// read it, because the rest of s is still of use.
func (s *Status) readInbox(ctx context.Context, o *Outbox) (err error) {
	s.Consumers, err = o.readConsumerFailures(ctx)
	if _, s.IsInboxLocked = errors.AsType[*LockError](err); s.IsInboxLocked || errors.Is(err, errInboxDenied) {
		s.ConsumersNote = "the inbox can't be read: " + err.Error()
		return nil
	}
	if err == nil && len(s.Relays) == 0 {
		s.IsInboxOnly, err = queryRow(ctx, o, o.sql.IsInboxOnly, nil, pgx.RowTo[bool])
	}
	if err != nil {
		return fmt.Errorf("reading the failures of consumers: %w", err)
	}
	return nil
}

// readConsumerFailures returns as much about the consumers as the database role may read.
func (o *Outbox) readConsumerFailures(ctx context.Context) ([]ConsumerFailures, error) {
	args := pgx.StrictNamedArgs{"schema": o.schema}
	access, err := queryRow(ctx, o, sql.ForDatabase().CheckInboxAccess, args, pgx.RowToStructByName[sql.InboxAccess])
	if err != nil {
		return nil, err
	}
	if !access.MayCount {
		return nil, errInboxDenied
	}
	if err := o.checkInboxNotLocked(ctx); err != nil {
		return nil, err
	}
	statement := o.sql.CountConsumerEvents
	if access.MayList {
		statement = o.sql.ListConsumerFailures
	}
	found, err := sql.QueryAll(ctx, sql.WithoutJIT(o.db), statement, nil, pgx.RowToStructByNameLax[ConsumerFailures])
	return slices.DeleteFunc(found, func(c ConsumerFailures) bool { return c.Events == 0 && !c.IsLowerBound }), err
}
