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

// claimResult is the result of a statement that claims events.
type claimResult struct {
	Claim
	changedIDs      []uuid.UUID    // the events that were claimed, or have to wait for something else
	highestSequence int64          // of these events
	nextDue         *time.Duration // time until the first of those that wait for their time is due; nil if there is none
}

// readClaim reads the rows of sql/fragment/claim_candidates.sql. From the first row it also reads summary, the columns about the whole claim.
func readClaim(rows pgx.Rows, summary columns) (result claimResult, err error) {
	if !rows.Next() {
		return result, rows.Err()
	}
	var firstID pgtype.UUID
	summary["id"] = &firstID
	if err := rows.Scan(summary.targets(rows)...); err != nil || !firstID.Valid {
		return result, err
	}
	var e event.Event
	var createdAt pgtype.Timestamptz // not a time.Time, because the column may contain infinity
	var age float64
	var mustWaitFor, contentType pgtype.Text
	targets := columns{
		"must_wait_for": &mustWaitFor, "id": (*[16]byte)(&e.ID), "sequence": &e.Sequence, "created_at": &createdAt, "age": &age,
		"attempts": &e.Attempt, "redeliveries": &e.Redeliveries, "nacked": &e.Nacked, "was_held": &e.Held, "ordering_key": &e.OrderingKey,
		"aggregate_type": &e.AggregateType, "aggregate_id": &e.AggregateID, "event_type": &e.Type, "routing_key": &e.RoutingKey,
		"exchange": &e.Exchange, "redeliver_to_queue": &e.Queue, "content_type": &contentType, "headers": &e.Headers, "payload": &e.Payload,
		"oversize": &e.Oversize, "waited_for": &e.WaitedFor,
	}.targets(rows)
	blank := event.Event{ClaimedAt: time.Now(), ContentType: defaultContentType(rows)}
	for more := true; more; more = rows.Next() {
		e = blank
		if err := rows.Scan(targets...); err != nil {
			return result, err
		}
		result.changedIDs, result.highestSequence = append(result.changedIDs, e.ID), max(result.highestSequence, e.Sequence)
		if mustWaitFor.String == "time" || mustWaitFor.String == "schedule" {
			result.nextDue = shorter(result.nextDue, event.ToDuration(-age))
		}
		if mustWaitFor.Valid {
			if e.OrderingKey != "" { // also if it waits for its time, because then later events may no longer have to wait for it
				result.HeldKeys = append(result.HeldKeys, e.OrderingKey)
			}
			continue
		}
		if createdAt.InfinityModifier == pgtype.Finite {
			e.CreatedAt, e.LagAtClaim = createdAt.Time, event.ToDuration(age)
		}
		if contentType.Valid {
			e.ContentType = contentType.String
		}
		result.Events = append(result.Events, e)
	}
	slices.SortFunc(result.Events, bySequence)
	return result, rows.Err()
}

func bySequence(a, b event.Event) int { return cmp.Compare(a.Sequence, b.Sequence) }

// defaultContentType returns the content type of events that do not name one. It depends on the type of the payload column.
func defaultContentType(rows pgx.Rows) string {
	fields := rows.FieldDescriptions()
	switch fields[slices.IndexFunc(fields, func(f pgconn.FieldDescription) bool { return f.Name == "payload" })].DataTypeOID {
	case pgtype.JSONOID, pgtype.JSONBOID:
		return "application/json"
	case pgtype.TextOID, pgtype.VarcharOID:
		return "text/plain; charset=utf-8"
	default:
		return "application/octet-stream"
	}
}
