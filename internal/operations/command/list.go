package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// ListCommand lists events, or with --held the ordering keys whose events wait for a FAILED or a DEAD event.
type ListCommand struct {
	Filter      `group:"Which events:"`
	Held        bool   `name:"held" help:"Instead of events, list the ordering keys whose events wait for a FAILED or DEAD one. Can't be used together with filters, --after or --oldest-first."`
	Limit       int    `name:"limit" default:"50" placeholder:"N" help:"Maximum number of lines, 1 to 10000."`
	After       string `name:"after" placeholder:"CURSOR" help:"Show the next part of a long list. The previous part ends with the cursor."`
	OldestFirst bool   `name:"oldest-first" help:"List the oldest events first, not the newest."`
	Output

	config.File     `group:"General:"`
	config.Database `group:"PostgreSQL:"`
	config.Choice   `group:"PostgreSQL:"`
}

// AfterApply checks the filters and the limit. Kong calls it after parsing.
func (c *ListCommand) AfterApply(l *config.Loader) error {
	if c.Limit < 1 || c.Limit > 10_000 {
		l.AddProblem("limit", c.Limit, "must be 1 to 10000")
	}
	if c.Held && (!c.filterParams().Empty() || c.After != "" || c.OldestFirst) {
		return errors.New("--held lists all ordering keys whose events wait: give no filter, --after or --oldest-first")
	}
	return nil
}

// Run prints the events as a table, or with --output json as one document, {"events": [...], "next": "..."}. The value of "next" is the
// cursor for --after; it is empty if there are no more events.
func (c *ListCommand) Run(ctx context.Context, env *Env) error {
	conn, err := connectToOutbox(ctx, &c.Database)
	if err != nil {
		return err
	}
	defer connection.Close(ctx, conn)
	o, err := admin.New(conn, c.Schema)
	if err != nil {
		return err
	}
	if c.Held {
		return c.listHeld(ctx, env, o)
	}
	filter, err := o.ParseFilter(ctx, *c.filterParams())
	if err != nil {
		return err
	}
	list, err := o.List(ctx, filter, admin.PageRequest{After: c.After, Limit: c.Limit, OldestFirst: c.OldestFirst})
	if err != nil {
		return err
	}
	if c.isJSON() {
		return json.NewEncoder(env.Stdout).Encode(list)
	}
	err = printList(env.Stdout, list, orEmpty(c.Outbox))
	if err == nil && list.Unordered && c.Since == "" {
		_, err = fmt.Fprintln(env.Stdout, "some ids are not of version 7, so this list is not in order of time; to see the newest events: --since 10m")
	}
	return err
}

// maxErrorLength is the maximum number of characters of an error in the printed table.
const maxErrorLength = 100

func printList(w io.Writer, list *admin.EventPage, outbox string) error {
	if len(list.Events) == 0 {
		_, err := fmt.Fprintln(w, "no such events")
		return err
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "ID\tSTATUS\tAGE\tTYPE\tAGGREGATE\tATTEMPTS\tOUTCOME\tLAST ERROR")
	for i := range list.Events {
		e := &list.Events[i]
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%d\t%s\t%s\n", e.ID, e.Status, admin.FormatDuration(event.ToDuration(e.Age)), replaceControls(e.Type),
			replaceControls(e.AggregateType+"/"+e.AggregateID), e.Attempts, orEmpty(e.Outcome),
			truncate(replaceControls(orEmpty(e.LastError)), maxErrorLength))
	}
	if err := t.Flush(); err != nil {
		return err
	}
	_, err := fmt.Fprintln(w)
	if list.Next != "" {
		_, err = fmt.Fprintf(w, "there are more: add --after %s\n", list.Next)
	}
	if err == nil {
		_, err = fmt.Fprintf(w, "to see all about one of them: %s %s\n", admin.AddOutboxFlag("outbox-relay show", outbox), list.Events[0].ID)
	}
	return err
}

// orEmpty returns *text, or "" if text is nil.
func orEmpty(text *string) string {
	if text == nil {
		return ""
	}
	return *text
}

// replaceControls replaces control characters, such as line breaks and escape sequences, by dots, so that data from the table can't change
// the terminal or the layout.
func replaceControls(text string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r >= 0x7f && r < 0xa0 {
			return '·'
		}
		return r
	}, text)
}

// truncate shortens text to at most n characters, and ends it with an ellipsis if characters are missing.
func truncate(text string, n int) string {
	if runes := []rune(text); len(runes) > n {
		return string(runes[:n-1]) + "…"
	}
	return text
}
