package scanner

import (
	"cmp"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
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

// claimResult is the result of a statement that claims events.
type claimResult struct {
	Claim
	candidates      int            // number of events that the statement has found and locked
	changedIDs      []uuid.UUID    // the events that were claimed, or have to wait for something else
	highestSequence int64          // of these events
	nextDue         *time.Duration // time until the first of those that wait for their time is due; nil if there is none
}

// waitingEvent is an event that a claim has found, but that has to wait for its time, a resume or its key.
type waitingEvent struct {
	ID          uuid.UUID `json:"id"`
	Sequence    int64     `json:"sequence"`
	OrderingKey string    `json:"ordering_key"`
	DueIn       *float64  `json:"due_in"` // seconds; nil unless it waits for its time
}

// readClaim reads the result of a claim (sql/fragment/claim_result.sql). summary receives the first row. If it is nil, there is no such row.
func readClaim(rows pgx.Rows, summary columns) (result claimResult, err error) {
	var waiting []waitingEvent
	var oversizes map[uuid.UUID]int
	if summary != nil && rows.Next() {
		summary["candidates"], summary["waiting"], summary["oversizes"] = &result.candidates, &waiting, &oversizes
		if err := rows.Scan(summary.targets(rows)...); err != nil {
			return result, err
		}
	}
	if result.Events, err = readEvents(rows); err != nil {
		return claimResult{}, err
	}
	addChanged := func(id uuid.UUID, sequence int64) {
		result.changedIDs, result.highestSequence = append(result.changedIDs, id), max(result.highestSequence, sequence)
	}
	for i := range result.Events {
		e := &result.Events[i]
		e.Oversize = oversizes[e.ID]
		addChanged(e.ID, e.Sequence)
	}
	for _, e := range waiting {
		addChanged(e.ID, e.Sequence)
		if e.DueIn != nil {
			result.nextDue = shorter(result.nextDue, event.ToDuration(*e.DueIn))
		}
		if e.OrderingKey != "" { // also if it waits for its time, because then later events may no longer have to wait for it
			result.HeldKeys = append(result.HeldKeys, e.OrderingKey)
		}
	}
	return result, nil
}

// readEvents reads one event from each row, and returns the events in the order of their sequence numbers.
func readEvents(rows pgx.Rows) (events []event.Event, err error) {
	if !rows.Next() { // the columns are unknown before the first row arrives
		return nil, rows.Err()
	}
	var e event.Event
	var createdAt pgtype.Timestamptz // not a time.Time, because the column may contain infinity
	var age float64
	var contentType pgtype.Text
	var payload, payloadBytes []byte
	targets := columns{
		"id": (*[16]byte)(&e.ID), "sequence": &e.Sequence, "created_at": &createdAt, "age": &age,
		"attempts": &e.Attempt, "redeliveries": &e.Redeliveries, "nacked": &e.Nacked, "was_held": &e.Held, "ordering_key": &e.OrderingKey,
		"aggregate_type": &e.AggregateType, "aggregate_id": &e.AggregateID, "event_type": &e.Type, "routing_key": &e.RoutingKey,
		"exchange": &e.Exchange, "redeliver_to_queue": &e.Queue, "content_type": &contentType, "headers": &e.Headers, "payload": &payload,
		"payload_bytes": &payloadBytes, "properties": &e.Properties, "mandatory": &e.Mandatory, "waited_for": &e.WaitedFor,
	}.targets(rows)
	blank := event.Event{ClaimedAt: time.Now()}
	for more := true; more; more = rows.Next() {
		e = blank
		if err := rows.Scan(targets...); err != nil {
			return nil, err
		}
		if createdAt.InfinityModifier == pgtype.Finite {
			e.CreatedAt, e.LagAtClaim = createdAt.Time, event.ToDuration(age)
		}
		setPayload(&e, payload, payloadBytes)
		if contentType.Valid {
			e.ContentType = contentType.String
		}
		events = append(events, e)
	}
	slices.SortFunc(events, bySequence)
	return events, rows.Err()
}

func bySequence(a, b event.Event) int { return cmp.Compare(a.Sequence, b.Sequence) }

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
