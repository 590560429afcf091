package command

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// pipedEvent is an element of the JSON array that `list --for-redeliver` prints, and that `redeliver --stdin` reads.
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

// listForRedeliver prints all events that a consumer has given up. They are one JSON array, so that the next command
// of a pipe notices if the output is cut off. To send only some events of an ordering key would break its order.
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
	return json.NewEncoder(env.Stdout).Encode(append([]pipedEvent{}, events...))
}

// readPipedEvents reads the output of listForRedeliver, and returns the queue of each event by its id.
func readPipedEvents(r io.Reader) (map[string]string, error) {
	input, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}
	var events []pipedEvent
	if json.Unmarshal(input, &events) != nil || slices.ContainsFunc(events, func(e pipedEvent) bool { return e.ID == uuid.Nil }) {
		return nil, errors.New("it is not the complete output of one `outbox-relay list --for-redeliver`")
	}
	if len(events) == 0 {
		return nil, errors.New("it has no events; if some are given up, give list the --database-url of the consumer's inbox")
	}
	queues := map[string]string{}
	for _, e := range events {
		queues[e.ID.String()] = e.Queue
	}
	return queues, nil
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
