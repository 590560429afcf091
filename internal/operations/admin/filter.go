package admin

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox-relay/outbox-relay/event"
)

// Filter selects events. An event must match all fields that are set, so the zero value selects all events.
type Filter struct {
	Statuses      []event.Status // an event matches if it has one of these; if empty, any status matches
	EventType     string
	AggregateType string
	AggregateID   string
	OrderingKey   string
	Outcome       string    // outcome in the last entry of the event's timeline, such as nacked; "none" if the timeline is empty
	Error         string    // text that the last_error column must contain; the case of letters does not matter
	Since, Until  time.Time // lowest and highest created_at; zero means no limit

	createdBefore time.Time // excludes events that were inserted after the user made the selection; zero means no limit
}

// matchingArgs returns the parameters of sql/fragment/matching.sql that select all events of the filter, in any order. Fields that are not set
// become NULL.
func (f *Filter) matchingArgs(hasNonV7IDs bool) pgx.StrictNamedArgs {
	lowest, highest := f.idRange(hasNonV7IDs)
	until := f.Until
	if !f.createdBefore.IsZero() && (until.IsZero() || f.createdBefore.Before(until)) {
		until = f.createdBefore
	}
	return pgx.StrictNamedArgs{
		"statuses":       f.statusTexts(),
		"event_type":     nullIfEmpty(f.EventType),
		"aggregate_type": nullIfEmpty(f.AggregateType),
		"aggregate_id":   nullIfEmpty(f.AggregateID),
		"ordering_key":   nullIfEmpty(f.OrderingKey),
		"outcome":        nullIfEmpty(f.Outcome),
		"error":          nullIfEmpty(f.Error),
		"since":          pgtype.Timestamptz{Time: f.Since, Valid: !f.Since.IsZero()},
		"until":          pgtype.Timestamptz{Time: until, Valid: !until.IsZero()},

		"unpublished_only": f.unpublishedOnly(), "lowest_id": lowest.String(), "highest_id": highest.String(),
		"newest_first": nil, "max_events": nil, "after_id": nil, "after_sequence": nil,
	}
}

// statusTexts returns f.Statuses as strings. If there are none, it returns nil, which becomes NULL.
func (f *Filter) statusTexts() (texts []string) {
	for _, s := range f.Statuses {
		texts = append(texts, string(s))
	}
	return texts
}

// unpublishedOnly reports whether the filter excludes PUBLISHED events. Then the statements can use the small indexes events_new, events_due
// and events_parked.
func (f *Filter) unpublishedOnly() bool {
	return len(f.Statuses) > 0 && !slices.Contains(f.Statuses, event.Published)
}

// maxIDSkew is the assumed maximum difference between the time in an event's id and created_at, which is the time when the event's
// transaction began.
const maxIDSkew = time.Hour

// idRange returns the lowest and the highest id of events that can match the filter. UUIDs of version 7 contain the time, so the range
// follows from Since and Until. If hasNonV7IDs is true, the range contains all ids.
func (f *Filter) idRange(hasNonV7IDs bool) (lowest, highest uuid.UUID) {
	lowest, highest = uuid.Nil, uuid.Max
	if !f.Since.IsZero() && !hasNonV7IDs {
		lowest = idAt(f.Since.Add(-maxIDSkew), 0)
	}
	if !f.Until.IsZero() && !hasNonV7IDs {
		highest = idAt(f.Until.Add(maxIDSkew), 0xff)
	}
	return lowest, highest
}

// hasNonV7IDs reports whether some events have ids that are not UUIDs of version 7, and therefore do not contain the time.
func (o *Outbox) hasNonV7IDs(ctx context.Context) (bool, error) {
	return queryRow(ctx, o, o.sql.HasNonV7Ids, nil, pgx.RowTo[bool])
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
