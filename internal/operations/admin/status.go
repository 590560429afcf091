package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stats"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Status is the state of the outbox, as the command `outbox-relay status` and the HTTP API show it.
type Status struct {
	SchemaVersion int32 `json:"schema_version"`
	// Events is the number of events in each status. It has a key for every status that this build knows, even if the number is 0. If
	// very many events are not PUBLISHED, the numbers are estimates (StatusCounts).
	Events map[event.Status]int64 `json:"events"`
	// PublishedIsEstimated reports whether the number of PUBLISHED events is only PostgreSQL's estimate, because the table is too large to
	// count them.
	PublishedIsEstimated bool `json:"published_is_estimated"`
	// OldestPendingAgeSeconds is the age of the oldest event that should already be PUBLISHED. It counts from when the event could first
	// be sent; for a FAILED event, from when its retry was due. It is null if there is no such event. Paused and bulk events are left out,
	// and so are those that are held behind them.
	OldestPendingAgeSeconds *float64 `json:"oldest_pending_age_seconds"`
	// OldestBulkAgeSeconds is how long the first event that waits for capacity has been due. It is null if there is none.
	OldestBulkAgeSeconds *float64 `json:"oldest_bulk_age_seconds"`
	// NextDueSeconds is the time until the next retry or scheduled event is due. It is negative if this event is late, and null if there is
	// no such event.
	NextDueSeconds *float64 `json:"next_due_seconds"`
	// NeverDue is the number of PENDING events that no relay sends, because their available_at is infinity.
	NeverDue int64 `json:"never_due"`
	// KeysHeldByDead and KeysHeldByFailed are the numbers of ordering keys whose events wait for a DEAD or a FAILED event.
	KeysHeldByDead   int64 `json:"ordering_keys_waiting_for_dead"`
	KeysHeldByFailed int64 `json:"ordering_keys_waiting_for_failed"`
	// Owner is null if no relay owns the outbox, and also if IsHotStandby is true, because only the primary server knows the owner.
	Owner        *Owner           `json:"owner"`
	IsHotStandby bool             `json:"database_is_hot_standby"`
	Relays       []ConnectedRelay `json:"relays"`
	// LostRelays are the names of relays that have ended without being told to, and were not replaced. It is empty while a relay stands by.
	LostRelays []string `json:"lost_relays,omitempty"`
	Pauses     []Pause  `json:"pauses"`
	// Tuning compares the owner's scan interval with others. It is null until the owner has saved a report, a second after its start.
	Tuning *stats.Tuning `json:"tuning"`
	// History contains the minutes that relays have reported in the last hour, also relays that have ended since. It is not sorted, and
	// has an element for each relay and minute.
	History []event.MinuteStats `json:"-"`
	// PausedEvents are due, and wait for the end of a pause. BulkEvents are due, and give way to live events.
	// Each is counted up to maxCountedEvents.
	PausedEvents int64 `json:"paused_events"`
	BulkEvents   int64 `json:"bulk_events"`
	// HeldEvents are PENDING, and wait for an earlier event with the same ordering key.
	HeldEvents int64 `json:"held_events"`
	// RejectedEvents wait until RabbitMQ accepts events of their type again.
	RejectedEvents int64 `json:"events_waiting_for_destination"`

	// Consumers has the failures in this schema's inbox. It is null if that can't be read, and ConsumersNote says why.
	Consumers     []ConsumerFailures `json:"consumers"`
	ConsumersNote string             `json:"consumers_note,omitempty"`
	IsInboxLocked bool               `json:"-"`
	// IsInboxOnly reports whether consumers use the schema, but neither producers nor relays.
	IsInboxOnly bool `json:"inbox_only"`
}

// ConnectedRelay is a relay that is connected to this database and works on this schema.
type ConnectedRelay struct {
	Name             string        `json:"name"`                 // host name and process id, as in host/123
	ConnectedAt      *time.Time    `json:"since"`                // when it connected; null if the current role lacks pg_read_all_stats
	Sessions         int           `json:"sessions"`             // number of its connections
	IsOwner          bool          `json:"is_owner"`             // whether it owns the outbox; otherwise it stands by
	Role             string        `json:"role"`                 // the database role that it logs in as
	ReportAgeSeconds *float64      `json:"reported_seconds_ago"` // age of Report in seconds; null if there is none yet
	Report           *event.Report `json:"report"`

	// The time since it connected, and since one of its sessions last began or ended a statement. Both are nil like ConnectedAt.
	ConnectedSeconds *float64 `json:"-"`
	IdleSeconds      *float64 `json:"-"`
}

// DescribeRouting says where the relay publishes events. It needs a Report.
func (r ConnectedRelay) DescribeRouting() string {
	routing := r.Report.Routing
	if routing == nil {
		return "is an older version, which reports neither its settings nor whether it could send events"
	}
	return fmt.Sprintf("publishes to exchange %q in vhost %q at %s", routing.Exchange, routing.Vhost, strings.Join(routing.Nodes, ", "))
}

// maxCountedEvents is the maximum number of events that ReadStatus counts for each value of waits_for. During a long outage there may be
// millions, and then counting them all would take seconds.
const maxCountedEvents = 500_000

// StatusCount is the number of events with a status.
type StatusCount struct {
	Status      event.Status
	Count       int64
	IsEstimated bool
	Meaning     string // explains the status
}

var meanings = map[event.Status]string{
	event.Pending:    "waiting to be published",
	event.Publishing: "claimed by a relay",
	event.Published:  "confirmed by RabbitMQ",
	event.Failed:     "the relay will try again",
	event.Dead:       "will not be tried again until an operator redelivers or corrects it",
	event.Discarded:  "will not be sent: discarded or cancelled",
}

// StatusCounts returns the elements of s.Events in the order of an event's life.
func (s *Status) StatusCounts() (counts []StatusCount) {
	unpublished, statuses := -s.Events[event.Published], slices.Clone(event.Statuses)
	for status, count := range s.Events {
		if unpublished += count; meanings[status] == "" {
			statuses = append(statuses, status)
		}
	}
	for _, status := range statuses {
		isEstimated := unpublished >= maxCountedEvents
		if status == event.Published {
			isEstimated = s.PublishedIsEstimated
		}
		counts = append(counts, StatusCount{status, s.Events[status], isEstimated, cmp.Or(meanings[status], "known only to a newer version")})
	}
	return counts
}

// DescribeNextDue says when the next retry or scheduled event is due, such as "in 12s".
func (s *Status) DescribeNextDue() string {
	if s.NextDueSeconds == nil {
		return "none"
	}
	switch due := event.ToDuration(*s.NextDueSeconds); {
	case due > 0:
		return "in " + FormatDuration(due)
	case due > -event.LateThreshold: // the relay is about to claim it
		return "now"
	default:
		return "was due " + FormatDuration(-due) + " ago, and is late"
	}
}

// countLimits are the parameters of sql/statement/status.sql.
type countLimits struct {
	events    int // maximum number of events to count for each value of waits_for
	keys      int // maximum number of ordering keys with held events to look at; if there are more, the numbers of keys are too low
	tableSize int // size in bytes from which the number of PUBLISHED events is estimated
}

// ReadStatus reads the status of an outbox. The database role needs SELECT on the tables. If the schema contains no outbox, the error is a
// *sql.SchemaError.
func ReadStatus(ctx context.Context, db sql.Database, schema string) (*Status, error) {
	o := New(db, schema)
	status, err := o.readStatus(ctx)
	return status, o.explainPrivilege(ctx, err)
}

func (o *Outbox) readStatus(ctx context.Context) (*Status, error) {
	if _, err := sql.ReadVersion(ctx, o.db, o.schema); err != nil {
		return nil, err
	}
	status, err := o.readCounts(ctx, countLimits{events: maxCountedEvents, keys: 5000, tableSize: 64 << 20})
	if err != nil {
		return nil, err
	}
	if status.Relays, err = ConnectedRelays(ctx, o.db, o.schema); err != nil {
		return nil, err
	}
	if err := status.readOwner(ctx, o); err != nil {
		return nil, err
	}
	if err := status.readInbox(ctx, o); err != nil {
		return nil, err
	}
	return status, status.readRecentReports(ctx, o)
}

// readCounts returns a status without the relays and the owner.
func (o *Outbox) readCounts(ctx context.Context, limits countLimits) (*Status, error) {
	args := pgx.StrictNamedArgs{"max_counted": limits.events, "max_keys": limits.keys, "max_table_size": limits.tableSize}
	type statusRow struct {
		Status
		ExactPublished *int64
	}
	row, err := queryRow(ctx, o, o.sql.Status, args, pgx.RowToStructByNameLax[statusRow])
	if err != nil {
		return nil, fmt.Errorf("counting events: %w", o.explain(ctx, err))
	}
	status := &row.Status
	status.PublishedIsEstimated = row.ExactPublished == nil
	if row.ExactPublished != nil {
		status.Events[event.Published] = *row.ExactPublished
	}
	for _, name := range event.Statuses {
		if _, ok := status.Events[name]; !ok {
			status.Events[name] = 0
		}
	}
	status.Pauses, err = o.Pauses(ctx)
	return status, err
}

// ConnectedRelays returns the relays that are connected to the database. It finds them by the application_name of their sessions.
func ConnectedRelays(ctx context.Context, db sql.Database, schema string) ([]ConnectedRelay, error) {
	o := New(db, schema)
	relays, err := query(ctx, o, o.sql.Relays, nil, pgx.RowToStructByNameLax[ConnectedRelay])
	if err != nil {
		return nil, fmt.Errorf("looking for connected relays: %w", err)
	}
	return relays, nil
}
