package command

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// ListCommand lists events, or with --held the ordering keys whose events wait for a FAILED or a DEAD event.
type ListCommand struct {
	Filter      `group:"Which events:"`
	Held        bool   `name:"held" help:"Instead of events, list the ordering keys whose events wait for a FAILED or DEAD one. Can't be used together with filters, --after or --oldest-first."`
	Limit       int    `name:"limit" default:"50" placeholder:"N" help:"Maximum number of lines for each outbox, 1 to 10000."`
	After       string `name:"after" placeholder:"CURSOR" help:"Show the next part of a long list. The previous part ends with the cursor."`
	OldestFirst bool   `name:"oldest-first" help:"List the oldest events first, not the newest."`

	ForRedeliver bool `name:"for-redeliver" help:"With --given-up-by: print the id and the queue of all such events, also of other outboxes, for redeliver --stdin."`
	Output
	OutboxFlags
}

// maxErrorLength is the maximum number of characters of an error in the printed table.
const maxErrorLength = 100

// Run prints the events as a table, or with --output json as one document, {"events": [...], "next": "..."}. The value of "next" is the
// cursor for --after; it is empty if there are no more events.
func (c *ListCommand) Run(ctx context.Context, env *Env) error {
	filter := admin.FilterParams(c.Filter)
	switch err := errors.Join(filter.Check(), admin.CheckLimit(c.Limit)); {
	case err != nil:
		return &UsageError{err.Error()}
	case c.Held && (!filter.Empty() || c.After != "" || c.OldestFirst):
		return &UsageError{"--held lists all ordering keys whose events wait: give no filter, --after or --oldest-first"}
	case c.ForRedeliver && !c.hasOnlyConsumer():
		return &UsageError{"--for-redeliver needs --given-up-by, and takes no other filter and no --after"}
	case c.ForRedeliver:
		return c.listForRedeliver(ctx, env)
	case c.IsMany && c.After != "":
		return errNeedsOneOutbox
	}
	outboxes, err := c.findOutboxes(ctx)
	if err != nil {
		return err
	}
	printDatabaseOnTerminal(env, outboxes)
	if c.Held {
		return c.listHeld(ctx, env, outboxes)
	}
	pages := forEachOpen(ctx, outboxes, func(a *admin.Outbox, _ *outbox) (*admin.EventPage, error) {
		page, err := a.List(ctx, filter, admin.PageRequest{After: c.After, Limit: c.Limit, OldestFirst: c.OldestFirst})
		if err == nil && c.hasOnlyConsumer() {
			page.Elsewhere, err = a.ListGivenUpElsewhere(ctx, c.GivenUpBy, c.Limit)
		}
		return page, err
	})
	c.printEvents(c.text(env), outboxes, pages)
	return finish(env, c.Output, &c.OutboxFlags, outboxes, pages)
}

// printEvents prints the pages as one table.
func (c *ListCommand) printEvents(w io.Writer, outboxes []*outbox, pages []*admin.EventPage) {
	t, notes, hint := table{header: "ID\tSTATUS\tAGE\tTYPE\tAGGREGATE\tATTEMPTS\tOUTCOME\tLAST ERROR"}, "", ""
	for o, page := range succeeded(outboxes, pages) {
		for i := range page.Events {
			e := &page.Events[i]
			t.add(o, e.ID, e.DescribeStatus(), admin.FormatDuration(event.ToDuration(e.Age)), e.Type, e.AggregateType+"/"+e.AggregateID, e.Attempts,
				orEmpty(e.Outcome), truncate(orEmpty(e.LastError), maxErrorLength))
			if hint == "" {
				hint = fmt.Sprintf("\nto see all about one of them: %s %s\n", o.suggest("show"), e.ID)
			}
		}
		if page.Next != "" {
			notes += fmt.Sprintf("%sthere are more: add --after %s\n", o.label(), page.Next)
		}
		if page.Unordered && c.Since == "" {
			notes += o.label() + "some ids are not of version 7, so this list is not in order of time; to see the newest events: --since 10m\n"
		}
	}
	if c.GivenUpBy != "" {
		notes += admin.GivenUpNote + "\n"
	}
	elsewhere, howToSend := c.describeElsewhere(outboxes, pages)
	if len(t.rows) > 0 || len(elsewhere.rows) == 0 {
		t.print(w, outboxes, "no such events")
		fmt.Fprint(w, hint, notes)
	}
	if len(elsewhere.rows) > 0 {
		fmt.Fprintln(w, "only the inbox knows these events, because they come from another outbox, or were pruned:")
		elsewhere.print(w, outboxes, "")
		fmt.Fprint(w, howToSend)
	}
}

// listHeld prints the ordering keys whose events wait for a FAILED or a DEAD event.
func (c *ListCommand) listHeld(ctx context.Context, env *Env, outboxes []*outbox) error {
	lists := forEachOpen(ctx, outboxes, func(a *admin.Outbox, _ *outbox) (*admin.HeldKeys, error) { return a.ListHeld(ctx, c.Limit) })
	t, notes, hint, deadHint := table{header: "ORDERING KEY\tWAITS FOR EVENT\tSTATUS\tAGE\tWAITING EVENTS\tLAST ERROR"}, "", "", ""
	for o, held := range succeeded(outboxes, lists) {
		for _, k := range held.Keys {
			t.add(o, k.OrderingKey, k.EventID, k.Status, admin.FormatDuration(event.ToDuration(k.Age)), formatWaitingCount(k.WaitingEvents),
				truncate(orEmpty(k.LastError), maxErrorLength))
			hint = fmt.Sprintf("\nFAILED events are tried again by themselves. To see why an event failed: %s %s\n", o.suggest("show"), k.EventID)
			if command := admin.SuggestCorrection(k.EventID, k.LastError); k.Status == event.Dead && command != "" {
				deadHint = fmt.Sprintf("DEAD events are not. To correct one, which keeps its position: %s\n", setup.AddOutboxFlag(command, o.name, o.schema))
			} else if k.Status == event.Dead {
				deadHint = fmt.Sprintf("DEAD events are not. Fix the cause, then: %s %s --reason WHY (or give it up: %s %[2]s --reason WHY)\n",
					o.suggest("redeliver"), k.EventID, o.suggest("discard"))
			}
		}
		if held.More {
			notes += o.label() + "there are more: add a higher --limit\n"
		}
	}
	t.print(c.text(env), outboxes, "no ordering key waits for a FAILED or DEAD event")
	fmt.Fprint(c.text(env), hint, deadHint, notes)
	return finish(env, c.Output, &c.OutboxFlags, outboxes, lists)
}

// formatEventsWait returns "1 event waits" or "2 events wait".
func formatEventsWait(n int) string {
	if n == 1 {
		return "1 event waits"
	}
	return formatWaitingCount(n) + " events wait"
}

// formatWaitingCount formats the number of waiting events. It returns "1000+", for example, if the count stopped at 1000 events.
func formatWaitingCount(n int) string {
	if n >= admin.MaxCountedWaiting {
		return fmt.Sprintf("%d+", n)
	}
	return fmt.Sprint(n)
}
