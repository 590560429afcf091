package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/sql"
)

// GivenUpEvent is what the inbox knows about an event that a consumer has given up. The event itself may be in the
// outbox of another database.
type GivenUpEvent struct {
	ID        uuid.UUID `json:"id"`
	Queue     string    `json:"queue"` // the queue that it came from; empty if the consumer has named none
	Attempts  int       `json:"attempts"`
	GivenUpAt time.Time `json:"given_up_at"`
	LastError string    `json:"last_error"`
}

// ForEachGivenUp calls visit for all events that a consumer has given up and not handled since.
func (o *Outbox) ForEachGivenUp(ctx context.Context, consumer string, visit func(GivenUpEvent)) error {
	if err := o.checkInboxNotLocked(ctx); err != nil {
		return err
	}
	args := pgx.StrictNamedArgs{"consumer": consumer, "elsewhere_only": false, "max_events": nil}
	return o.explain(ctx, sql.Query(ctx, sql.WithoutJIT(o.db), o.sql.ListGivenUp, args, func(rows pgx.Rows) error {
		var e GivenUpEvent
		columns := []any{&e.ID, &e.Queue, &e.Attempts, &e.GivenUpAt, &e.LastError}
		_, err := pgx.ForEachRow(rows, columns, func() error {
			visit(e)
			return nil
		})
		return err
	}))
}

// ListGivenUpElsewhere returns the last events that a consumer has given up, and that this outbox does not have.
func (o *Outbox) ListGivenUpElsewhere(ctx context.Context, consumer string, limit int) ([]GivenUpEvent, error) {
	args := pgx.StrictNamedArgs{"consumer": consumer, "elsewhere_only": true, "max_events": limit}
	events, err := sql.QueryAll(ctx, sql.WithoutJIT(o.db), o.sql.ListGivenUp, args, pgx.RowToStructByName[GivenUpEvent])
	return events, o.explain(ctx, err)
}

// SuggestPipe returns the remedy that sends each event that a consumer has given up to the queue that it came from.
// The command is a dry run, because it can't ask for confirmation, and the names of the queues are untrusted.
func SuggestPipe(consumer string, isInOutbox bool) setup.Remedy {
	text, producer := "fix the consumer; then check with this command, and repeat it with --yes instead of --dry-run", ""
	if !isInOutbox {
		producer = " --database-url PRODUCER_URL"
		text += " (redeliver may need the producer's --schema, or its --outbox instead of the URL)"
	}
	return setup.Remedy{
		Text: text,
		Command: "outbox-relay list --given-up-by=" + setup.QuoteName(consumer, "NAME") + " --for-redeliver" +
			" | outbox-relay redeliver --stdin" + producer + " --reason WHY --dry-run",
	}
}

// groupByQueue splits ids by the queue that gets their events, and keeps their order. The key "" stands for all queues
// that are bound.
func (c *Change) groupByQueue(ids []string) map[string][]string {
	if c.Queue != nil {
		return map[string][]string{*c.Queue: ids}
	}
	groups := map[string][]string{}
	for _, id := range ids {
		groups[c.QueueByID[id]] = append(groups[c.QueueByID[id]], id)
	}
	return groups
}

// describeQueues returns a line for each queue that gets some of c.IDs.
func (c *Change) describeQueues() (lines []string) {
	groups := c.groupByQueue(c.IDs)
	for _, queue := range slices.Sorted(maps.Keys(groups)) {
		destination := fmt.Sprintf("only to queue %q", queue)
		if queue == "" {
			destination = "to each queue that is bound for them"
		}
		lines = append(lines, fmt.Sprintf("%d of the given events go %s", len(groups[queue]), destination))
	}
	return lines
}
