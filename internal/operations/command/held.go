package command

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"text/tabwriter"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// listHeld prints the ordering keys whose events wait for a FAILED or a DEAD event.
func (c *ListCommand) listHeld(ctx context.Context, env *Env, o *admin.Outbox) error {
	held, err := o.ListHeld(ctx, c.Limit)
	if err != nil {
		return err
	}
	if c.isJSON() {
		return json.NewEncoder(env.Stdout).Encode(held)
	}
	return printHeld(env.Stdout, held, orEmpty(c.Outbox))
}

func printHeld(w io.Writer, held *admin.HeldKeys, outbox string) error {
	if len(held.Keys) == 0 {
		_, err := fmt.Fprintln(w, "no ordering key waits for a FAILED or DEAD event")
		return err
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "ORDERING KEY\tWAITS FOR EVENT\tSTATUS\tAGE\tWAITING EVENTS\tLAST ERROR")
	firstDeadID := ""
	for i := range held.Keys {
		k := &held.Keys[i]
		if k.Status == event.Dead && firstDeadID == "" {
			firstDeadID = k.EventID.String()
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\n", replaceControls(k.OrderingKey), k.EventID, k.Status, admin.FormatDuration(event.ToDuration(k.Age)),
			formatWaitingCount(k.WaitingEvents), truncate(replaceControls(orEmpty(k.LastError)), maxErrorLength))
	}
	if err := t.Flush(); err != nil {
		return err
	}
	fmt.Fprintln(w)
	if held.More {
		fmt.Fprintln(w, "there are more: add a higher --limit")
	}
	hints := fmt.Sprintf("to see why an event failed: outbox-relay show %s\n", held.Keys[0].EventID)
	if firstDeadID == "" {
		hints += "FAILED events are tried again by themselves"
	} else {
		hints += fmt.Sprintf("DEAD events are not tried again. Fix the cause, then: outbox-relay redeliver %s --reason WHY (or give it up: "+
			"outbox-relay discard %s --reason WHY)", firstDeadID, firstDeadID)
	}
	_, err := fmt.Fprintln(w, admin.AddOutboxFlag(hints, outbox))
	return err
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
