package admin

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

// HeldKey is an ordering key whose events wait, because an earlier event with this key is FAILED or DEAD.
type HeldKey struct {
	OrderingKey   string       `json:"ordering_key"`
	EventID       uuid.UUID    `json:"event_id"`       // the event for which the others wait
	Status        event.Status `json:"status"`         // status of this event, FAILED or DEAD
	Since         time.Time    `json:"since"`          // when the first waiting event became due; retries and redeliveries do not change it
	Age           float64      `json:"age_seconds"`    // seconds from Since until now
	LastError     *string      `json:"last_error"`     // last error of this event
	WaitingEvents int          `json:"waiting_events"` // number of events that wait for this one, at most MaxCountedWaiting
}

// HeldKeys is a list of ordering keys whose events wait for a FAILED or a DEAD event.
type HeldKeys struct {
	Keys []HeldKey `json:"held_keys"`
	More bool      `json:"more"` // whether there are more such keys, which are not in the list
}

// MaxCountedWaiting is the highest number of waiting events that this package reports for an ordering key. It stops counting there, so the
// number means "1000 or more".
const MaxCountedWaiting = 1000

// ListHeld returns up to limit ordering keys whose events wait for a FAILED or a DEAD event, sorted by the key.
func (o *Outbox) ListHeld(ctx context.Context, limit int) (*HeldKeys, error) {
	if err := CheckLimit(limit); err != nil {
		return nil, err
	}
	args := pgx.StrictNamedArgs{"max_keys": math.MaxInt32, "max_counted": MaxCountedWaiting, "max_listed": limit + 1}
	keys, err := query(ctx, o, o.sql.ListHeld, args, pgx.RowToStructByName[HeldKey])
	if err != nil {
		return nil, fmt.Errorf("listing ordering keys whose events wait: %w", o.explain(ctx, err))
	}
	return &HeldKeys{Keys: keys[:min(len(keys), limit)], More: len(keys) > limit}, nil
}
