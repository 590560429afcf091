package scanner

import (
	"cmp"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox-relay/outbox-relay/event"
)

// readClaim reads the result of a claim. The first row describes the claim, and readClaim stores its columns in targets. Each further row
// is a claimed event.
func readClaim(rows pgx.Rows, targets []any) ([]event.Event, error) {
	ignored := make([]any, len(targets))
	if !rows.Next() {
		return nil, rows.Err()
	}
	eventColumns := len(rows.FieldDescriptions()) - len(targets)
	targets = append(targets, make([]any, eventColumns)...) // the first row contains no event; pgx skips a column whose target is nil
	if err := rows.Scan(targets...); err != nil {
		return nil, err
	}
	return readEvents(rows, ignored)
}

// readEvents reads one event from each row, and returns the events in the order of their sequence numbers. A row may begin with other
// columns, which readEvents stores in targets.
func readEvents(rows pgx.Rows, targets []any) ([]event.Event, error) {
	var events []event.Event
	var defaultType string
	var now time.Time
	var e event.Event
	var createdAt pgtype.Timestamptz // not a time.Time, because the column may contain infinity
	var age float64
	var contentType *string
	targets = append(targets, (*[16]byte)(&e.ID), &e.Sequence, &createdAt, &age, &e.Attempt, &e.Redeliveries, &e.Nacked,
		&e.Held, &e.OrderingKey, &e.AggregateType, &e.AggregateID, &e.Type, &e.RoutingKey, &e.Exchange, &e.Queue, &contentType, &e.Headers, &e.Payload)
	for rows.Next() {
		if events == nil { // the types of the columns are unknown before the first row arrives
			defaultType, now = defaultContentType(rows), time.Now()
		}
		e, contentType, createdAt = event.Event{}, nil, pgtype.Timestamptz{}
		if err := rows.Scan(targets...); err != nil {
			return nil, err
		}
		e.ClaimedAt, e.ContentType = now, defaultType
		if createdAt.InfinityModifier == pgtype.Finite {
			e.CreatedAt, e.LagAtClaim = createdAt.Time, event.ToDuration(age)
		}
		if contentType != nil {
			e.ContentType = *contentType
		}
		events = append(events, e)
	}
	slices.SortFunc(events, func(a, b event.Event) int { return cmp.Compare(a.Sequence, b.Sequence) })
	return events, rows.Err()
}

// defaultContentType returns the content type of events that do not name one. It depends on the type of the payload column, which is the
// last column.
func defaultContentType(rows pgx.Rows) string {
	columns := rows.FieldDescriptions()
	switch columns[len(columns)-1].DataTypeOID {
	case pgtype.JSONOID, pgtype.JSONBOID:
		return "application/json"
	case pgtype.TextOID, pgtype.VarcharOID:
		return "text/plain; charset=utf-8"
	default:
		return "application/octet-stream"
	}
}
