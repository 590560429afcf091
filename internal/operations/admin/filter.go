package admin

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgtype/zeronull"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/sql"
)

// FilterParams selects events. An event must match all fields that are set, so the zero value selects all events. The tags define
// the names in the API, and the flags of the commands.
type FilterParams struct {
	Status        []string `json:"status" name:"status" placeholder:"STATUS" help:"Status of the event: PENDING, PUBLISHING, PUBLISHED, FAILED, DEAD or DISCARDED; may be repeated."`
	EventType     string   `json:"event_type" name:"event-type" placeholder:"TYPE" help:"Type of the event, such as order.created."`
	AggregateType string   `json:"aggregate_type" name:"aggregate-type" placeholder:"TYPE" help:"Type of the aggregate, such as order."`
	AggregateID   string   `json:"aggregate_id" name:"aggregate-id" placeholder:"ID" help:"Id of the aggregate."`
	OrderingKey   string   `json:"ordering_key" name:"ordering-key" placeholder:"KEY" help:"Ordering key of the event."`
	Outcome       string   `json:"outcome" name:"outcome" placeholder:"OUTCOME" help:"Last entry of the event's timeline, which the command show prints: nacked, returned, refused, impossible, unknown, unsent, taken_over, redelivered, corrected or discarded; or none, if the timeline is empty."`
	Error         string   `json:"error" name:"error" placeholder:"TEXT" help:"Part of the event's last error, in upper or lower case."`
	Since         string   `json:"since" name:"since" placeholder:"WHEN" help:"Created at this time or later: 2026-05-04T13:00:00Z, 2026-05-04, or 90m for 90 minutes ago."`
	Until         string   `json:"until" name:"until" placeholder:"WHEN" help:"Created at this time or earlier, in the same formats."`

	PublishedSince string `json:"published_since" name:"published-since" placeholder:"WHEN" help:"PUBLISHED, and last confirmed by RabbitMQ at this time or later, whenever it was created."`
	PublishedUntil string `json:"published_until" name:"published-until" placeholder:"WHEN" help:"PUBLISHED, and last confirmed by RabbitMQ at this time or earlier."`

	GivenUpBy string `json:"given_up_by" name:"given-up-by" placeholder:"CONSUMER" help:"Given up by this consumer, and not handled since. Its inbox must be in the outbox's schema."`
}

// Outcomes are the valid values of FilterParams.Outcome: the results of an attempt to publish (see event.Verdict), other entries in the
// timeline of an event, such as redelivered, and noOutcome.
var Outcomes = []string{
	"nacked", "returned", "refused", "impossible", "unknown", "unsent", "taken_over", "redelivered", "corrected", "discarded", noOutcome,
}

// noOutcome selects events whose timeline is empty.
const noOutcome = "none"

// ParamError means that a request is invalid, whatever the database contains. Its text has a line for each problem.
type ParamError struct{ problems []string }

func (e *ParamError) Error() string { return strings.Join(e.problems, "\n") }

// require adds a problem unless ok is true.
func (e *ParamError) require(ok bool, problem string) {
	if !ok {
		e.problems = append(e.problems, problem)
	}
}

// orNil returns e, or nil if it has no problems.
func (e *ParamError) orNil() error {
	if len(e.problems) == 0 {
		return nil
	}
	return e
}

// Empty reports whether no parameter is given, so that every event matches.
func (f *FilterParams) Empty() bool {
	return len(f.Status) == 0 && !f.hasPublishingTime() &&
		f.EventType+f.AggregateType+f.AggregateID+f.OrderingKey+f.Outcome+f.Error+f.Since+f.Until+f.GivenUpBy == ""
}

// Check returns a *ParamError if values are invalid.
func (f *FilterParams) Check() error { return f.check().orNil() }

func (f *FilterParams) check() *ParamError {
	e := &ParamError{}
	for _, status := range f.statuses() {
		e.require(slices.Contains(event.Statuses, event.Status(status)), "status must be PENDING, PUBLISHING, PUBLISHED, FAILED, DEAD or DISCARDED")
	}
	e.require(f.Outcome == "" || slices.Contains(Outcomes, f.Outcome), "outcome must be one of "+strings.Join(Outcomes, ", "))
	const timeFormats = " must be a time such as 2026-05-04T13:00:00Z, a day such as 2026-05-04, or how long ago, such as 90m"
	e.require(f.Since == "" || parseTime(f.Since, time.Now()).Valid, "since"+timeFormats)
	e.require(f.Until == "" || parseTime(f.Until, time.Now()).Valid, "until"+timeFormats)
	e.require(f.PublishedSince == "" || parseTime(f.PublishedSince, time.Now()).Valid, "published since"+timeFormats)
	e.require(f.PublishedUntil == "" || parseTime(f.PublishedUntil, time.Now()).Valid, "published until"+timeFormats)
	return e
}

// parseTime parses a time such as 2026-05-04T13:00:00Z, a day such as 2026-05-04 (in UTC), or a duration before now such as 90m. For any
// other text the result is NULL.
func parseTime(text string, now time.Time) pgtype.Timestamptz {
	for _, layout := range []string{time.RFC3339Nano, time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil {
			return pgtype.Timestamptz{Time: t, Valid: true}
		}
	}
	d, err := time.ParseDuration(text)
	return pgtype.Timestamptz{Time: now.Add(-d), Valid: err == nil && d >= 0}
}

// statuses returns f.Status in upper case. If there is none, it returns nil, which becomes NULL.
func (f *FilterParams) statuses() (statuses []string) {
	for _, s := range f.Status {
		statuses = append(statuses, strings.ToUpper(s))
	}
	return statuses
}

// unpublishedOnly reports whether the filter excludes PUBLISHED events, and does not need the inbox. Then the statements can use the small
// indexes events_new, events_due and events_parked.
func (f *FilterParams) unpublishedOnly() bool {
	return len(f.Status) > 0 && !slices.Contains(f.statuses(), string(event.Published)) && f.GivenUpBy == ""
}

// hasPublishingTime reports whether the filter selects by the time of publishing. Then the statements can use the index events_finished.
func (f *FilterParams) hasPublishingTime() bool { return f.PublishedSince+f.PublishedUntil != "" }

// sortsBySequence reports whether the events are sorted by their sequence numbers. Otherwise they are read from the primary key, by id.
func (f *FilterParams) sortsBySequence() bool {
	return f.unpublishedOnly() || f.hasPublishingTime() || f.GivenUpBy != ""
}

// statementsFor returns the statements that take the result of matchingArgs for a filter.
func (o *Outbox) statementsFor(f FilterParams) *sql.OperatorStatements {
	if f.GivenUpBy != "" {
		return sql.ForGivenUp(o.schema)
	}
	return o.sql
}

// maxIDSkew is the assumed maximum difference between the time in an event's id and created_at, which is the time when the event's
// transaction began.
const maxIDSkew = time.Hour

// matchingArgs returns the parameters of sql/fragment/matching.sql that select all events of the filter, in any order. UUIDs of version 7
// contain the time, so Since and Until limit the range of ids, unless the search by id would meet other ids (hasNonV7IDs).
func (o *Outbox) matchingArgs(ctx context.Context, f FilterParams) (args pgx.StrictNamedArgs, hasNonV7IDs bool, err error) {
	now, err := o.databaseTime(ctx)
	if err == nil && !f.sortsBySequence() {
		hasNonV7IDs, err = queryRow(ctx, o, o.sql.HasNonV7Ids, nil, pgx.RowTo[bool])
	}
	since, until := parseTime(f.Since, now), parseTime(f.Until, now)
	lowest, highest := uuid.Nil, uuid.Max
	if since.Valid && !hasNonV7IDs {
		lowest = idAt(since.Time.Add(-maxIDSkew), 0)
	}
	if until.Valid && !hasNonV7IDs {
		highest = idAt(until.Time.Add(maxIDSkew), 0xff)
	}
	args = pgx.StrictNamedArgs{
		"statuses":       f.statuses(),
		"event_type":     zeronull.Text(f.EventType),
		"aggregate_type": zeronull.Text(f.AggregateType),
		"aggregate_id":   zeronull.Text(f.AggregateID),
		"ordering_key":   zeronull.Text(f.OrderingKey),
		"outcome":        zeronull.Text(f.Outcome),
		"error":          zeronull.Text(f.Error),
		"since":          since,
		"until":          until,

		"published_since": parseTime(f.PublishedSince, now),
		"published_until": parseTime(f.PublishedUntil, now),
		"by_sequence":     f.sortsBySequence(),

		"unpublished_only": f.unpublishedOnly(), "lowest_id": lowest.String(), "highest_id": highest.String(),
		"newest_first": nil, "max_events": nil, "after_id": nil, "after_sequence": nil,
	}
	if err == nil && f.GivenUpBy != "" {
		args["given_up_by"] = f.GivenUpBy
		err = o.checkInboxNotLocked(ctx)
	}
	return args, hasNonV7IDs, err
}

// idAt returns the lowest id for the millisecond of t if filler is 0, or the highest if filler is 0xff. An id of version 7 (RFC 9562)
// begins with the time in 6 bytes. idAt sets each of the other bytes to filler.
func idAt(t time.Time, filler byte) (id uuid.UUID) {
	ms := max(t.UnixMilli(), 0)
	for i := range id {
		id[i] = filler
		if i < 6 {
			id[i] = byte(ms >> (8 * (5 - i)))
		}
	}
	return id
}
