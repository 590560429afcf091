package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

// Event is an event in a list, without payload, headers and timeline.
type Event struct {
	ID            uuid.UUID    `json:"id"`
	Sequence      int64        `json:"sequence"`
	Status        event.Status `json:"status"`
	WaitsFor      string       `json:"waits_for"` // such as relay, time or key; if PUBLISHING, the value before the claim
	WaitsOn       *string      `json:"waits_on"`  // the ordering key, or the paused or rejected type, that the event waits for; otherwise null
	IsPaused      bool         `json:"paused"`    // whether a pause keeps the event from being sent
	Type          string       `json:"event_type"`
	AggregateType string       `json:"aggregate_type"`
	AggregateID   string       `json:"aggregate_id"`
	OrderingKey   *string      `json:"ordering_key"` // null or empty if the event never has to wait for others
	Bulk          bool         `json:"bulk"`         // whether the producer has said that the event gives way to others
	Attempts      int          `json:"attempts"`
	Redeliveries  int          `json:"redeliveries"`
	Queue         *string      `json:"redeliver_to_queue"` // the only queue that gets the event, if an operator has chosen one; otherwise null
	CreatedAt     time.Time    `json:"created_at"`
	Age           float64      `json:"age_seconds"`
	AvailableAt   *time.Time   `json:"available_at"` // earliest time of the next claim; null if none is planned, for example for a DEAD event
	PublishedAt   *time.Time   `json:"published_at"`
	Outcome       *string      `json:"outcome"` // outcome in the last entry of the timeline; null if the timeline is empty
	LastError     *string      `json:"last_error"`
}

// PageRequest selects a part of a list.
type PageRequest struct {
	After       string // EventPage.Next of the previous page; empty for the first page
	Limit       int    // maximum number of events, 1 to maxLimit
	OldestFirst bool
}

// EventPage is one page of a list.
type EventPage struct {
	Events []Event `json:"events"`
	Next   string  `json:"next"` // cursor for PageRequest.After of the next page; empty on the last page
	// Unordered is true if the order may be wrong, because the list is sorted by id, and some ids do not begin with the time.
	Unordered bool `json:"unordered"`
	// Elsewhere is the result of ListGivenUpElsewhere. Only the command list sets it.
	Elsewhere []GivenUpEvent `json:"only_in_inbox,omitempty"`
}

// maxLimit is the maximum number of events or ordering keys on a page.
const maxLimit = 10_000

// CheckLimit returns a *ParamError unless a page can have this size.
func CheckLimit(limit int) error {
	if limit < 1 || limit > maxLimit {
		return &ParamError{[]string{fmt.Sprintf("limit must be 1 to %d", maxLimit)}}
	}
	return nil
}

// ErrCursor means that PageRequest.After is not a cursor, or that it is the cursor of a list with another filter.
var ErrCursor error = &ParamError{[]string{"the cursor does not belong to this list: repeat the filters that it was printed for"}}

// List returns one page of the events that match the filter, the newest first unless p.OldestFirst is set. It sorts events by id, or by
// sequence number if the filter excludes PUBLISHED events, or has a time of publishing or a consumer. If only few of many PUBLISHED events
// match, List is slow, because it reads all of them. A cursor is "i" and the id of the last event on a page, or "s" and its sequence number.
func (o *Outbox) List(ctx context.Context, f FilterParams, p PageRequest) (*EventPage, error) {
	return o.list(ctx, f, p, pgx.RowToStructByName[Event])
}

// list is like List, but converts each row with readEvent, which must set at least the id and the sequence number.
func (o *Outbox) list(ctx context.Context, f FilterParams, p PageRequest, readEvent pgx.RowToFunc[Event]) (*EventPage, error) {
	if err := errors.Join(f.Check(), CheckLimit(p.Limit)); err != nil {
		return nil, err
	}
	args, hasNonV7IDs, err := o.matchingArgs(ctx, f)
	if err != nil {
		return nil, fmt.Errorf("listing events: %w", o.explain(ctx, err))
	}
	args["newest_first"], args["max_events"] = !p.OldestFirst, p.Limit+1
	if sequence, err := strconv.ParseInt(strings.TrimPrefix(p.After, "s"), 10, 64); err == nil && f.sortsBySequence() {
		args["after_sequence"] = sequence
	} else if id, err := uuid.Parse(strings.TrimPrefix(p.After, "i")); err == nil && !f.sortsBySequence() {
		args["after_id"] = id.String()
	} else if p.After != "" {
		return nil, ErrCursor
	}
	list := &EventPage{Unordered: hasNonV7IDs}
	if list.Events, err = query(ctx, o, o.statementsFor(f).ListEvents, args, readEvent); err != nil {
		return nil, fmt.Errorf("listing events: %w", o.explain(ctx, err))
	}
	if len(list.Events) > p.Limit {
		list.Events = list.Events[:p.Limit]
		last := &list.Events[p.Limit-1]
		if list.Next = "i" + last.ID.String(); f.sortsBySequence() {
			list.Next = "s" + strconv.FormatInt(last.Sequence, 10)
		}
	}
	return list, nil
}

// DescribeStatus returns the status, and whether the event is held or paused, such as "PENDING (paused)".
func (e *Event) DescribeStatus() string {
	switch {
	case e.IsPaused:
		return string(e.Status) + " (paused)"
	case e.Status == event.Pending && e.IsHeld():
		return string(e.Status) + " (held)"
	}
	return string(e.Status)
}

// onlyQueue returns the only queue that gets the event, or "" if an operator has chosen none.
func (e *Event) onlyQueue() string {
	if e.Queue == nil {
		return ""
	}
	return *e.Queue
}

// IsHeld reports whether the event waits for an earlier one with the same ordering key.
func (e *Event) IsHeld() bool { return e.WaitsFor == "key" }

// WaitsForDestination reports whether the event waits until RabbitMQ accepts events of its type again, for example because a queue is full.
func (e *Event) WaitsForDestination() bool {
	return e.Status == event.Pending && e.WaitsFor == "destination"
}

// CanBeRedelivered reports whether the SQL function redeliver accepts the event.
func (e *Event) CanBeRedelivered() bool {
	isNeverDue := e.Status == event.Pending && e.AvailableAt == nil && !e.IsHeld() && e.WaitsFor != "resume"
	return slices.Contains(changeableStatuses["redeliver"], string(e.Status)) || e.WaitsForDestination() || isNeverDue
}

// isDue reports whether the event's available_at had passed when it was read, by the database's clock.
func (e *Event) isDue() bool {
	return e.AvailableAt != nil && e.AvailableAt.Sub(e.CreatedAt).Seconds() <= e.Age
}

// DescribeWaitsFor returns what the event waits for, such as "an operator".
func (e *Event) DescribeWaitsFor() string {
	switch {
	case e.Status == event.Publishing:
		return "the outcome of its attempt"
	case e.WaitsFor == "relay":
		return "a relay"
	case e.WaitsFor == "capacity":
		return "capacity that live events leave"
	case e.WaitsFor == "resume":
		return "the end of a pause"
	case (e.WaitsFor == "time" || e.WaitsFor == "schedule") && e.isDue():
		return "a relay, because it is due"
	case e.WaitsFor == "time", e.WaitsFor == "schedule":
		return "its time (available_at)"
	case e.WaitsForDestination():
		return "RabbitMQ to accept events of its type again"
	case e.IsHeld():
		return "earlier events with its ordering key"
	case e.WaitsFor == "operator":
		return "an operator"
	}
	return e.WaitsFor
}

// CountPrunable returns the number of events that were published or discarded longer ago than retention, so that pruning would delete them.
// It also returns when the oldest of them was published or discarded, or nil if there is none.
func (o *Outbox) CountPrunable(ctx context.Context, retention time.Duration) (count int64, oldest *time.Time, err error) {
	type prunable struct {
		Count  int64
		Oldest *time.Time
	}
	row, err := queryRow(ctx, o, o.sql.CountPrunable, pgx.StrictNamedArgs{"retention": retention.Seconds()}, pgx.RowToStructByName[prunable])
	if err != nil {
		return 0, nil, fmt.Errorf("counting what could be pruned: %w", o.explain(ctx, err))
	}
	return row.Count, row.Oldest, nil
}
