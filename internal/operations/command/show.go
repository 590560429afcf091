package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// maxPrintedPayload is the size in bytes above which even --output json leaves the payload out. PostgreSQL allows a gigabyte, and printing
// takes several times the size in memory.
const maxPrintedPayload = 64 << 20

// ShowCommand prints everything about one event.
type ShowCommand struct {
	ID string `arg:"" name:"id" help:"The event's id, which is also the message's id."`
	Output
	OutboxFlags
}

// AfterApply checks the id. Kong calls it after parsing.
func (c *ShowCommand) AfterApply() error {
	if _, err := uuid.Parse(c.ID); err != nil {
		return fmt.Errorf("%q is not an event id: it must be a UUID", c.ID)
	}
	return nil
}

// Run reads the event and prints it.
func (c *ShowCommand) Run(ctx context.Context, env *Env) error {
	maxPayloadSize := int64(admin.MaxServedPayload)
	if c.isJSON() {
		maxPayloadSize = maxPrintedPayload
	}
	d, err := withOne(ctx, env, &c.OutboxFlags, func(ctx context.Context, conn *pgx.Conn, o *outbox) (*admin.Detail, error) {
		a, err := o.open(ctx, conn)
		if err != nil {
			return nil, err
		}
		a.Name = o.name
		return a.Show(ctx, uuid.MustParse(c.ID), maxPayloadSize)
	})
	if notFound, ok := errors.AsType[*admin.NotFoundError](err); ok && len(notFound.Consumers) > 0 {
		return c.printFromInbox(env.Stdout, notFound)
	}
	if err != nil {
		return err
	}
	if c.isJSON() {
		return json.NewEncoder(env.Stdout).Encode(d)
	}
	return printEvent(env.Stdout, d)
}

// printFromInbox prints what the inbox knows about an event that the outbox lacks. It returns e, unless the schema is
// only an inbox, where nobody expects the event.
func (c *ShowCommand) printFromInbox(w io.Writer, e *admin.NotFoundError) (err error) {
	if !c.isJSON() {
		fmt.Fprintln(w, "event", e.ID)
		const note = "for the event itself, run this command on the producer's outbox"
		printConsumers(w, &admin.Detail{Consumers: e.Consumers, ConsumersNote: note, Now: time.Now()})
	} else if e.IsInboxOnly {
		err = json.NewEncoder(w).Encode(map[string]any{"id": e.ID, "consumers": e.Consumers})
	}
	if !e.IsInboxOnly {
		return e
	}
	return err
}

func printEvent(w io.Writer, d *admin.Detail) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	printLine := func(name, value string) { fmt.Fprintf(t, "%s\t%s\n", name, value) }
	printTime := func(name string, at *time.Time) {
		if at != nil {
			printLine(name, formatTimeAndAge(*at, d.Now))
		}
	}
	printLine("event", d.ID.String())
	printLine("status", replaceControls(d.WhatNext))
	for _, remedy := range d.Remedies {
		printLine("", "-> "+remedy.Text+"\n\t$ "+remedy.Command)
	}
	printLine("waits for", replaceControls(d.DescribeWaitsFor()))
	printLine("type", replaceControls(d.Type))
	printLine("aggregate", replaceControls(d.AggregateType+"/"+d.AggregateID))
	printLine("sequence", fmt.Sprint(d.Sequence))
	if d.Bulk {
		printLine("bulk", "yes: it gives way to live events")
	}
	if key := orEmpty(d.OrderingKey); key != "" {
		printLine("ordering key", replaceControls(key))
	}
	if d.WaitingEvents > 0 {
		printLine("waiting", formatEventsWait(d.WaitingEvents)+" for this one, because of the same ordering key")
	}
	printLine("exchange", replaceControls(d.Destination.DescribeExchange()))
	printLine("routing key", replaceControls(d.Destination.DescribeRoutingKey()))
	printLine("", "("+replaceControls(d.Destination.Note)+")")
	if d.Mandatory != nil {
		printLine("mandatory", d.DescribeMandatory())
	}
	printLine("attempts", fmt.Sprint(d.Attempts))
	if d.Takeovers > 0 {
		printLine("taken over", english.Plural(d.Takeovers, "time", "")+" from a relay that died or lost the outbox")
	}
	if d.Redeliveries > 0 {
		redelivered := english.Plural(d.Redeliveries, "time", "")
		if d.Queue != nil {
			redelivered += ", now only to queue " + replaceControls(*d.Queue)
		}
		printLine("redelivered", redelivered)
	}
	printTime("created", &d.CreatedAt)
	switch d.Status {
	case event.Pending, event.Failed:
		printTime("available", d.AvailableAt)
	default:
		printTime("was due", d.DueAt)
	}
	printTime("first held", d.HeldAt)
	printTime("claimed", d.ClaimedAt)
	printTime("published", d.PublishedAt)
	printTime("first published", d.FirstPublished)
	if d.Delay != nil {
		printDelay(printLine, d.Delay)
	}
	printTime("claim ends", d.ClaimExpiresAt)
	if d.ClaimID != nil {
		printLine("claim", *d.ClaimID)
	}
	if d.LastError != nil {
		printLine("last error", replaceControls(*d.LastError))
	}
	if err := t.Flush(); err != nil {
		return err
	}
	printTimeline(w, d)
	printConsumers(w, d)
	for _, part := range d.MessageParts() {
		printMessagePart(w, part)
	}
	return nil
}

// printDelay prints how long it took to publish the event, and why it was late.
func printDelay(printLine func(name, value string), delay *admin.Delay) {
	printLine("took", fmt.Sprintf("%s: %s until a relay claimed it, %s until it was published", admin.ToRoundedDuration(delay.Seconds),
		admin.ToRoundedDuration(delay.BeforeClaim), admin.ToRoundedDuration(delay.AfterClaim)))
	printLine("found by", delay.FoundBy)
	if delay.Cause != "" {
		printLine("late because", delay.Cause)
	}
}

// printTimeline prints the failed attempts of the event, and when operators redelivered or discarded it.
func printTimeline(w io.Writer, d *admin.Detail) {
	if len(d.Timeline) == 0 {
		fmt.Fprint(w, "\ntimeline: no attempt has failed\n")
		return
	}
	fmt.Fprint(w, "\ntimeline\n")
	if d.DroppedEntries > 0 {
		fmt.Fprintf(w, "  (%d earlier entries were dropped)\n", d.DroppedEntries)
	}
	for _, e := range d.Timeline {
		what := replaceControls(e.Describe())
		if e.Until != nil {
			what += ", next attempt due " + formatTimeAndAge(*e.Until, d.Now)
		}
		fmt.Fprintf(w, "  %s  %s\n", formatTimeAndAge(e.At, d.Now), what)
		if e.Text != "" {
			fmt.Fprintf(w, "      %s\n", replaceControls(e.Text))
		}
		switch {
		case e.Relay != "" && e.ClaimID != "":
			fmt.Fprintf(w, "      relay %s, claim %s\n", replaceControls(e.Relay), replaceControls(e.ClaimID))
		case e.ClaimID != "": // the name of a relay that died is not known
			fmt.Fprintf(w, "      claim %s\n", replaceControls(e.ClaimID))
		}
	}
}

// printConsumers prints what the inbox knows about the event.
func printConsumers(w io.Writer, d *admin.Detail) {
	if !d.MayHaveConsumers() {
		return
	}
	fmt.Fprint(w, "\nconsumers\n")
	for _, c := range d.Consumers {
		fmt.Fprintf(w, "  %s  %s: %s\n", formatTimeAndAge(c.At, d.Now), replaceControls(c.Consumer), c.Describe())
		if c.LastError != "" {
			fmt.Fprintf(w, "      %s\n", replaceControls(c.LastError))
		}
	}
	fmt.Fprintf(w, "  (%s)\n", replaceControls(d.ConsumersNote))
}

// printMessagePart prints the properties, the headers or the payload.
func printMessagePart(w io.Writer, part admin.MessagePart) {
	if part.Note != "" {
		part.Name += " (" + replaceControls(part.Note) + ")"
	}
	fmt.Fprintf(w, "\n%s\n", part.Name)
	for line := range strings.Lines(part.Text) {
		fmt.Fprintf(w, "  %s\n", replaceControls(strings.TrimSuffix(line, "\n")))
	}
}

// formatTimeAndAge formats a time in UTC, followed by "(5m10s ago)" or "(in 5m10s)".
func formatTimeAndAge(at, now time.Time) string {
	if d := now.Sub(at); d >= 0 {
		return fmt.Sprintf("%s (%s ago)", admin.FormatTime(&at), admin.FormatDuration(d))
	}
	return fmt.Sprintf("%s (in %s)", admin.FormatTime(&at), admin.FormatDuration(at.Sub(now)))
}
