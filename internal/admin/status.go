package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Status is the state of the outbox, as the command `outbox-relay status` and the HTTP API show it.
type Status struct {
	SchemaVersion int32 `json:"schema_version"`
	// Events is the number of events in each status. It has a key for every status that this build knows, even if the number is 0. If
	// very many events are not PUBLISHED, the numbers are estimates (IsEstimated).
	Events map[event.Status]int64 `json:"events"`
	// PublishedIsEstimated reports whether the number of PUBLISHED events is only PostgreSQL's estimate, because the table is too large to
	// count them.
	PublishedIsEstimated bool `json:"published_is_estimated"`
	// OldestPendingAgeSeconds is the age of the oldest event that should already be PUBLISHED. It counts from when the event could first
	// be sent; for a FAILED event, from when its retry was due. It is null if there is no such event. Paused and bulk events are left out,
	// and so are those that are held behind them.
	OldestPendingAgeSeconds *float64 `json:"oldest_pending_age_seconds"`
	// NextDueSeconds is the time until the next retry or scheduled event is due. It is negative if this event is late, and null if there is
	// no such event.
	NextDueSeconds *float64 `json:"next_due_seconds"`
	// NeverDue is the number of PENDING events that no relay sends, because their available_at is infinity.
	NeverDue int64 `json:"never_due"`
	// KeysHeldByDead and KeysHeldByFailed are the numbers of ordering keys whose events wait for a DEAD or a FAILED event.
	KeysHeldByDead   int64            `json:"ordering_keys_waiting_for_dead"`
	KeysHeldByFailed int64            `json:"ordering_keys_waiting_for_failed"`
	Relays           []ConnectedRelay `json:"relays"`
	Pauses           []Pause          `json:"pauses"`
	// PausedEvents wait for the end of a pause. BulkEvents are due, and wait for capacity. Each is counted up to maxCountedEvents.
	PausedEvents int64 `json:"paused_events"`
	BulkEvents   int64 `json:"bulk_events"`
}

// ConnectedRelay is a relay that is connected to this database and works on this schema.
type ConnectedRelay struct {
	Name             string        `json:"name"`                 // host name and process id, as in host/123
	ConnectedAt      *time.Time    `json:"since"`                // when it connected; null if the current role lacks pg_read_all_stats
	Sessions         int           `json:"sessions"`             // number of its connections
	Role             string        `json:"role"`                 // the database role that it logs in as
	ReportAgeSeconds *float64      `json:"reported_seconds_ago"` // age of Report in seconds; null if there is none yet
	Report           *event.Report `json:"report"`
}

// maxCountedEvents is the maximum number of events that ReadStatus counts in each part of counts.sql. During a long outage there may be
// millions, and then counting them all would take seconds.
const maxCountedEvents = 500_000

// IsEstimated reports whether the number of events in a status is an estimate.
func (s *Status) IsEstimated(status event.Status) bool {
	if status == event.Published {
		return s.PublishedIsEstimated
	}
	var unpublished int64
	for other, count := range s.Events {
		if other != event.Published {
			unpublished += count
		}
	}
	return unpublished >= maxCountedEvents
}

// ReadStatus counts the ordering keys whose events wait for a DEAD or a FAILED event. It checks at most maxCheckedKeys keys, so the counts may
// be too low.
const maxCheckedKeys = 5000

// ReadStatus reads the status of an outbox. The database role needs SELECT on the tables. If the schema contains no outbox, the error is a
// *sql.SchemaError.
func ReadStatus(ctx context.Context, db sql.Database, schema string) (*Status, error) {
	o, err := New(db, schema)
	if err != nil {
		return nil, err
	}
	status, err := o.readStatus(ctx)
	return status, o.explainPrivilege(ctx, err)
}

func (o *Outbox) readStatus(ctx context.Context) (*Status, error) {
	if _, err := sql.ReadVersion(ctx, o.db, o.schema); err != nil {
		return nil, err
	}
	args := pgx.StrictNamedArgs{"max_keys": maxCheckedKeys, "max_counted": maxCountedEvents}
	status, err := queryRow(ctx, o, o.sql.Status, args, pgx.RowToAddrOfStructByNameLax[Status])
	if err != nil {
		return nil, fmt.Errorf("reading the outbox's status: %w", err)
	}
	if err := status.readCounts(ctx, o, maxCountedEvents); err != nil {
		return nil, fmt.Errorf("counting events: %w", err)
	}
	if status.Pauses, err = o.Pauses(ctx); err != nil {
		return nil, err
	}
	status.Relays, err = ConnectedRelays(ctx, o.db, o.schema)
	return status, err
}

// readCounts sets the numbers of events, PublishedIsEstimated and OldestPendingAgeSeconds from the rows of counts.sql.
func (s *Status) readCounts(ctx context.Context, o *Outbox, maxCounted int) error {
	s.Events = map[event.Status]int64{}
	for _, status := range event.Statuses {
		s.Events[status] = 0
	}
	type count struct {
		Status       event.Status
		Events       int64
		OldestAge    *float64
		IsEstimated  bool
		Paused, Bulk int64
	}
	counts, err := query(ctx, o, o.sql.Counts, pgx.StrictNamedArgs{"max_counted": maxCounted}, pgx.RowToStructByName[count])
	for _, c := range counts {
		s.Events[c.Status] = c.Events
		s.PausedEvents += c.Paused
		s.BulkEvents += c.Bulk
		s.PublishedIsEstimated = s.PublishedIsEstimated || c.IsEstimated
		if c.OldestAge != nil && (s.OldestPendingAgeSeconds == nil || *c.OldestAge > *s.OldestPendingAgeSeconds) {
			s.OldestPendingAgeSeconds = c.OldestAge
		}
	}
	return err
}

// ConnectedRelays returns the relays that are connected to the database. It finds them by the application_name of their sessions.
func ConnectedRelays(ctx context.Context, db sql.Database, schema string) ([]ConnectedRelay, error) {
	o, err := New(db, schema)
	if err != nil {
		return nil, err
	}
	relays, err := query(ctx, o, o.sql.Relays, nil, pgx.RowToStructByName[ConnectedRelay])
	if err != nil {
		return nil, fmt.Errorf("looking for connected relays: %w", err)
	}
	return relays, nil
}

// Roles returns the distinct database roles of relays.
func Roles(relays []ConnectedRelay) (roles []string) {
	for _, r := range relays {
		if !slices.Contains(roles, r.Role) {
			roles = append(roles, r.Role)
		}
	}
	return roles
}
