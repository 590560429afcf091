package command

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// pipedEvent is a line that `list --for-redeliver` prints, and that `redeliver --stdin` reads.
type pipedEvent struct {
	ID    uuid.UUID `json:"id"`
	Queue string    `json:"queue"`
}

// hasOnlyConsumer reports whether --given-up-by is the only filter. The others need the event, which the inbox lacks.
func (c *ListCommand) hasOnlyConsumer() bool {
	others := admin.FilterParams(c.Filter)
	others.GivenUpBy = ""
	return c.GivenUpBy != "" && others.Empty() && c.After == ""
}

// listForRedeliver prints all events that a consumer has given up. If reading fails, it prints none, so that the next
// command of a pipe does not take some for all.
func (c *ListCommand) listForRedeliver(ctx context.Context, env *Env) error {
	read := func(ctx context.Context, conn *pgx.Conn, o *outbox) (events []pipedEvent, err error) {
		a, err := o.open(ctx, conn)
		if err != nil {
			return nil, err
		}
		err = a.ForEachGivenUp(ctx, c.GivenUpBy, func(e admin.GivenUpEvent) {
			events = append(events, pipedEvent{e.ID, e.Queue})
		})
		return events, err
	}
	events, err := withOne(ctx, env, &c.OutboxFlags, read)
	if err != nil {
		return err
	}
	encoder := json.NewEncoder(env.Stdout)
	for _, e := range events {
		if err := encoder.Encode(e); err != nil {
			return err
		}
	}
	return nil
}

// readPipedEvents reads the output of listForRedeliver, and returns the queue of each event by its id.
func readPipedEvents(r io.Reader) (map[string]string, error) {
	queues, lines := map[string]string{}, bufio.NewScanner(r)
	for number := 1; lines.Scan(); number++ {
		var e pipedEvent
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil || e.ID == uuid.Nil {
			return nil, fmt.Errorf("line %d is not a line of `outbox-relay list --for-redeliver`", number)
		}
		queues[e.ID.String()] = e.Queue
	}
	if lines.Err() == nil && len(queues) == 0 {
		return nil, errors.New("it has no events")
	}
	return queues, lines.Err()
}

// describeElsewhere returns a table of the given-up events that only the inbox knows, and a hint on how to send them.
func (c *ListCommand) describeElsewhere(outboxes []*outbox, pages []*admin.EventPage) (t table, hint string) {
	t.header = "ID\tGIVEN UP\tQUEUE\tATTEMPTS\tLAST ERROR"
	for o, page := range succeeded(outboxes, pages) {
		for _, e := range page.Elsewhere {
			t.add(o, e.ID, admin.FormatTime(&e.GivenUpAt), e.Queue, e.Attempts, truncate(e.LastError, maxErrorLength))
		}
		if len(page.Elsewhere) == c.Limit {
			hint += o.label() + "there may be more: add a higher --limit\n"
		}
		if len(page.Elsewhere) > 0 {
			remedy := admin.SuggestPipe(c.GivenUpBy, false)
			hint += "-> " + remedy.Text + "\n$ " + setup.AddOutboxFlag(remedy.Command, o.name, o.schema) + "\n"
		}
	}
	return t, hint
}
