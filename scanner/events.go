package scanner

import (
	"cmp"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox-relay/outbox-relay/event"
)

// columns contains the variables into which a row is read, by the names of its columns.
type columns map[string]any

// targets returns the arguments for rows.Scan. Columns that c does not contain are skipped.
func (c columns) targets(rows pgx.Rows) []any {
	targets := make([]any, len(rows.FieldDescriptions()))
	for i, field := range rows.FieldDescriptions() {
		targets[i] = c[field.Name]
	}
	return targets
}

// readNextRow reads the next row into c. It returns pgx.ErrNoRows if there is none.
func (c columns) readNextRow(rows pgx.Rows) error {
	if !rows.Next() {
		return cmp.Or(rows.Err(), pgx.ErrNoRows)
	}
	return rows.Scan(c.targets(rows)...)
}

// readClaim reads the result of a claim: the columns in summary from the first row, and an event from each row that has an id. It returns
// the events in the order of their sequence numbers, or pgx.ErrNoRows. Columns that the statement does not have leave their fields zero.
func (s *Scanner) readClaim(rows pgx.Rows, summary columns) (events []Claimed, err error) {
	if err := summary.readNextRow(rows); err != nil {
		return nil, err
	}
	var e Claimed
	var createdAt pgtype.Timestamptz // not a time.Time, because the column may contain infinity
	var age, dueIn float64
	var size int
	var earlier pgtype.UUID
	var contentType pgtype.Text
	var payload, payloadBytes []byte
	var bulk pgtype.Bool
	targets := columns{
		"id": (*[16]byte)(&e.ID), "sequence": &e.Sequence, "created_at": &createdAt, "age": &age, "due_in": &dueIn, "bytes": &size,
		"attempts": &e.Attempt, "redeliveries": &e.Redeliveries, "takeovers": &e.Takeovers, "waits_for": (*string)(&e.WaitedFor), "bulk": &bulk,
		"ordering_key": &e.OrderingKey, "holds_key": &e.HoldsKey, "was_held": &e.Held, "earlier": &earlier, "is_scheduled": &e.IsScheduled,
		"aggregate_type": &e.AggregateType, "aggregate_id": &e.AggregateID, "event_type": &e.Type, "routing_key": &e.RoutingKey,
		"exchange": &e.Exchange, "redeliver_to_queue": &e.Queue, "content_type": &contentType, "headers": &e.Headers, "payload": &payload,
		"payload_bytes": &payloadBytes, "properties": &e.Properties, "mandatory": &e.Mandatory,
	}.targets(rows)
	idColumn := slices.IndexFunc(rows.FieldDescriptions(), func(f pgconn.FieldDescription) bool { return f.Name == "id" })
	blank := event.Event{Outbox: s.opts.Name, Source: s.source, ClaimedAt: time.Now()}
	for hasRow := true; hasRow; hasRow = rows.Next() {
		if rows.RawValues()[idColumn] == nil {
			continue
		}
		e.Event = blank
		if err := rows.Scan(targets...); err != nil {
			return nil, err
		}
		e.Bulk = bulk.Bool
		e.Earlier = uuid.NullUUID{UUID: earlier.Bytes, Valid: earlier.Valid}
		e.DueIn = event.ToDuration(dueIn)
		if createdAt.InfinityModifier == pgtype.Finite {
			e.CreatedAt = createdAt.Time
			e.LagAtClaim = event.ToDuration(age)
		}
		if size > s.opts.MaxEventBytes {
			e.Oversize = size
		}
		setPayload(&e.Event, payload, payloadBytes)
		if contentType.Valid {
			e.ContentType = contentType.String
		}
		events = append(events, e)
	}
	slices.SortFunc(events, func(a, b Claimed) int { return cmp.Compare(a.Sequence, b.Sequence) })
	return events, rows.Err()
}

// setPayload sets the event's payload and its default content type from the two columns, which are nil for NULL. For the column that they
// do not use, some ORMs send JSON's null or no bytes instead of NULL. sql/statement/show_event.sql chooses the column in the same way.
func setPayload(e *event.Event, payload, payloadBytes []byte) {
	switch {
	case payloadBytes != nil && (payload == nil || string(payload) == "null"):
		e.Payload, e.ContentType = payloadBytes, "application/octet-stream"
	case payload != nil && len(payloadBytes) == 0:
		e.Payload, e.ContentType = payload, "application/json"
	default:
		e.AmbiguousPayload = true
	}
}
