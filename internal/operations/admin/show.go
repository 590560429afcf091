package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// Detail is an event with all its columns, and with an explanation of its state.
type Detail struct {
	Event
	Exchange       *string         `json:"exchange"`     // null if the event goes to the exchange in the relay's settings
	RoutingKey     *string         `json:"routing_key"`  // null if the relay derives it from the template in its settings
	ContentType    *string         `json:"content_type"` // null if the relay derives it from the type of the payload
	Headers        json.RawMessage `json:"headers"`
	Properties     json.RawMessage `json:"properties"`
	Mandatory      *bool           `json:"mandatory"` // whether the event needs a queue; null if the relay's settings decide
	Payload        Payload         `json:"payload"`
	ClaimID        *string         `json:"claim_id"`           // id of the current claim, or of the claim that published the event
	ClaimExpiresAt *time.Time      `json:"claim_expires_at"`   // when the lease of a PUBLISHING event ends
	Takeovers      int             `json:"takeovers"`          // how many relays in a row have lost the outbox while they had claimed the event
	DueAt          *time.Time      `json:"due_at"`             // for a scheduled or redelivered event, when it became due; otherwise null
	ClaimedAt      *time.Time      `json:"claimed_at"`         // when the event was last claimed
	FirstPublished *time.Time      `json:"first_published_at"` // first published_at, if the event was redelivered since; otherwise null
	Wake           *string         `json:"wake"`               // how a relay found the event, such as "notify"
	Delay          *Delay          `json:"delay"`              // how long it took to publish the event; null if unknown or not PUBLISHED
	HeldAt         *time.Time      `json:"held_at"`            // when a relay first found that the event waits for an earlier one
	Earlier        *EarlierEvent   `json:"earlier_event"`      // the event that this one waits for, if it is held; otherwise null
	Pauses         []Pause         `json:"pauses"`             // the pauses that stop this event, or the one that it waits for
	WaitingEvents  int             `json:"waiting_events"`     // number of events that wait for this one, at most MaxCountedWaiting

	Destination   Destination     `json:"destination"`
	Consumers     []ConsumerState `json:"consumers"`      // what the inbox knows, by the consumer's name; null if it can't be read
	ConsumersNote string          `json:"consumers_note"` // which consumers the inbox can't know of, or why it can't be read

	Timeline       []TimelineEntry `json:"timeline"`         // failed attempts, redeliveries and the discard, the oldest first
	DroppedEntries int             `json:"timeline_dropped"` // number of old entries that were dropped to limit the timeline's length
	Now            time.Time       `json:"now"`              // the time of the database's clock
	WhatNext       string          `json:"what_next"`        // a sentence that says what will happen to the event
	Remedies       []setup.Remedy  `json:"remedies"`         // what an operator can do
}

// TimelineEntry is a failed attempt, a redelivery, a correction or a discard.
type TimelineEntry struct {
	Number  int        `json:"n"` // position in the timeline, including dropped entries; the first is 1
	At      time.Time  `json:"at"`
	Outcome string     `json:"outcome"`           // such as nacked or redelivered
	Attempt int        `json:"attempt,omitempty"` // number of the attempt, from 1
	ClaimID string     `json:"claim_id,omitempty"`
	Relay   string     `json:"relay,omitempty"`   // name of the relay that made the attempt
	Code    int        `json:"code,omitempty"`    // RabbitMQ's reply code
	Text    string     `json:"text,omitempty"`    // the error, or the operator's reason
	Until   *time.Time `json:"until,omitempty"`   // earliest time of the next attempt
	Count   int        `json:"times,omitempty"`   // number of attempts in a row with this outcome during an outage; omitted if only one
	Since   *time.Time `json:"since,omitempty"`   // when the first of these attempts ended, if Count is set
	Queue   string     `json:"queue,omitempty"`   // the queue, if the event was redelivered to only one
	By      string     `json:"by,omitempty"`      // the operator's database role
	OSUser  string     `json:"os_user,omitempty"` // the operator's user name on the client machine
}

// Describe returns what happened, such as "attempt 2 returned, code 312" or "redelivered by ann". It does not include the time and the error.
func (e *TimelineEntry) Describe() string {
	what := e.Outcome
	if e.Attempt > 0 {
		what = fmt.Sprintf("attempt %d %s", e.Attempt, what)
	}
	if e.Code != 0 {
		what += fmt.Sprintf(", code %d", e.Code)
	}
	if e.Count > 1 {
		what += fmt.Sprintf(", %d times since %s", e.Count, FormatTime(e.Since))
	}
	if e.Queue != "" {
		what += " only to queue " + e.Queue
	}
	if e.By != "" {
		what += " by " + e.By
	}
	if e.OSUser != "" {
		what += " (" + e.OSUser + ")"
	}
	return what
}

// Payload is the body of the message. It is in JSON or in Bytes. If it is too large, both are empty.
type Payload struct {
	Type  string          `json:"type"` // json for the column payload, bytea for payload_bytes
	Size  int             `json:"size"` // bytes
	JSON  json.RawMessage `json:"json,omitempty"`
	Bytes []byte          `json:"base64,omitempty"`
}

// NotFoundError means that there is no event with this id.
type NotFoundError struct {
	ID          uuid.UUID
	Consumers   []ConsumerState // what the inbox knows about it
	IsInboxOnly bool            // as in Status; false if Consumers is empty
}

func (e *NotFoundError) Error() string {
	if len(e.Consumers) > 0 {
		return fmt.Sprintf("there is no event %s in this outbox: it comes from another one, or was pruned", e.ID)
	}
	return fmt.Sprintf("there is no event %s: it was never committed, or published so long ago that it was pruned", e.ID)
}

// MaxServedPayload is the maxPayloadSize with which the relay's operations page and API call Show, because the relay's memory is limited.
const MaxServedPayload = 4 << 20

// Show returns one event. If its payload has more than maxPayloadSize bytes, only the payload's type and size are returned. Headers or
// properties that are far too large to be sent are replaced by a JSON string that says so. Show returns a *NotFoundError if the event
// does not exist.
func (o *Outbox) Show(ctx context.Context, id uuid.UUID, maxPayloadSize int64) (*Detail, error) {
	type eventRow struct {
		Detail
		PayloadType  string
		PayloadSize  int
		PayloadJSON  []byte
		PayloadBytes []byte
		// Not json.RawMessage, because pgx would parse it, and fail if it is nested too deeply.
		HeadersJSON, PropertiesJSON []byte
	}
	args := pgx.StrictNamedArgs{"event_id": id.String(), "max_payload_size": maxPayloadSize, "max_counted": MaxCountedWaiting}
	row, err := queryRow(ctx, o, o.sql.ShowEvent, args, pgx.RowToStructByNameLax[eventRow])
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, o.explainNotFound(ctx, id)
	}
	if err != nil {
		return nil, fmt.Errorf("reading event %s: %w", id, o.explain(ctx, err))
	}
	d := row.Detail
	d.Payload = Payload{Type: row.PayloadType, Size: row.PayloadSize, JSON: row.PayloadJSON, Bytes: row.PayloadBytes}
	if d.Payload.JSON != nil && !json.Valid(d.Payload.JSON) { // see replaceIfTooDeep
		d.Payload.JSON, d.Payload.Bytes = nil, d.Payload.JSON
	}
	d.Headers, d.Properties = replaceIfTooDeep(row.HeadersJSON), replaceIfTooDeep(row.PropertiesJSON)
	if len(d.Timeline) > 0 {
		d.DroppedEntries = d.Timeline[0].Number - 1
	}
	if err := d.readPauses(ctx, o); err != nil {
		return nil, err
	}
	if err := d.readDestination(ctx, o); err != nil {
		return nil, err
	}
	if err := d.readConsumers(ctx, o); err != nil {
		return nil, err
	}
	whatNext, remedies := d.nextStep()
	d.WhatNext, d.Remedies, d.Delay = whatNext, []setup.Remedy{}, d.measureDelay()
	for _, r := range remedies {
		d.Remedies = append(d.Remedies, setup.Remedy{Text: r.Text, Command: setup.AddOutboxFlag(r.Command, o.Name, o.schema)})
	}
	return &d, nil
}

// replaceIfTooDeep returns a JSON string instead of text if package json rejects it. Unlike PostgreSQL, it accepts only 10,000 levels.
func replaceIfTooDeep(text []byte) json.RawMessage {
	if text != nil && !json.Valid(text) {
		return json.RawMessage(`"nested too deeply to be shown"`)
	}
	return text
}

// DescribeMandatory explains the column mandatory, or returns "" if it is null.
func (d *Detail) DescribeMandatory() string {
	switch {
	case d.Mandatory == nil:
		return ""
	case *d.Mandatory:
		return "yes: it needs a queue, even with --unroutable=accept"
	}
	return "no: it counts as PUBLISHED even if no queue is bound"
}

// plainName matches names that are safe in a shell command, because operators copy suggested commands.
var plainName = regexp.MustCompile(`^[\w.:/-]+$`)

// suggest returns the remedy of redelivering or discarding an event.
func suggest(text, action string, id uuid.UUID) []setup.Remedy {
	return []setup.Remedy{{Text: text, Command: fmt.Sprintf("outbox-relay %s %s --reason WHY", action, id)}}
}

// nextStep returns a sentence that says what will happen to the event, and what an operator can do.
func (d *Detail) nextStep() (string, []setup.Remedy) {
	wait := cmp.Or(d.AvailableAt, &d.Now).Sub(d.Now)
	queue := d.onlyQueue()
	redeliver := redeliverTo(queue)
	switch isPending := d.Status == event.Pending; {
	case len(d.Pauses) > 0 && d.Earlier == nil:
		return d.describePauses(string(d.Status) + ": is not sent, because ")
	case isPending && d.IsHeld():
		return d.describeWait()
	case isPending && d.WaitsForDestination():
		return "PENDING: will be sent when RabbitMQ accepts events of its type again; the relay tries one of them each second",
			suggest("to try this one at once", redeliver, d.ID)
	case isPending && d.WaitsFor == "resume":
		return "PENDING: its pause has ended, and it will be sent after the paused events before it", nil
	case isPending && d.AvailableAt == nil:
		return "PENDING, but its available_at is infinity, so it will not be sent by itself", suggest("to send it", redeliver, d.ID)
	case isPending && wait > 0:
		return "PENDING: will be sent in " + FormatDuration(wait), nil
	case isPending && d.WaitsFor == "capacity":
		return "PENDING: gives way to live events, and will be sent after the bulk and redelivered events before it", nil
	case isPending:
		return "PENDING: will be sent as soon as a relay can; if that takes long, the owner's log says why", nil
	case d.Status == event.Publishing:
		return "PUBLISHING: the relay that owns the outbox is sending it; if that relay has died or hangs, the next owner sends it",
			[]setup.Remedy{{Text: "to see the owner", Command: "outbox-relay status"}}
	case d.Status == event.Published:
		return d.describePublished()
	case d.Status == event.Failed && wait > 0:
		return "FAILED: will be tried again by itself in " + FormatDuration(wait),
			append(suggest("to try at once", redeliver, d.ID), suggestRerouting(d.ID, d.LastError, queue, "it")...)
	case d.Status == event.Failed:
		return "FAILED: will be tried again as soon as a relay can", suggestRerouting(d.ID, d.LastError, queue, "it")
	case d.Status == event.Dead && d.Outcome != nil && *d.Outcome == event.Unsendable.String():
		return "DEAD: it can't be sent as it is, and another attempt would not help", suggestForDead(d.ID, d.LastError, queue, "it")
	case d.Status == event.Dead:
		return "DEAD: will not be tried again", suggestForDead(d.ID, d.LastError, queue, "it")
	case d.Status == event.Discarded:
		return "DISCARDED: will not be sent, and will be deleted after the retention", nil
	}
	return fmt.Sprintf("%s: this status belongs to a newer version of the program", d.Status), nil
}
