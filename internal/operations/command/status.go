package command

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// StatusCommand prints the problems of an outbox, the number of events in each status, and the relays.
type StatusCommand struct {
	Output
	OutboxFlags
}

const (
	// statusTimeout is the timeout for reading the status of an outbox.
	statusTimeout = 15 * time.Second
	// maxStatusRows is the maximum number of outboxes in the printed table.
	maxStatusRows = 25
)

// outboxStatus is the status of one outbox in a list.
type outboxStatus struct {
	doctor.Summary
	Status *doctor.Status `json:"status"` // null if the outbox can't be read
}

// Run prints all about a single outbox, or a line for each of many, the worst first. It returns an error if an outbox can't be read, but
// not if it has problems.
func (c *StatusCommand) Run(ctx context.Context, env *Env) error {
	outboxes, err := c.findOutboxes(ctx)
	if err != nil {
		return err
	}
	results := forEach(ctx, outboxes, func(ctx context.Context, conn *pgx.Conn, o *outbox) (*doctor.Status, error) {
		ctx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		if _, err := o.open(ctx, conn); err != nil {
			return nil, err
		}
		return doctor.ReadStatus(ctx, conn, o.schema, o.name)
	})
	switch {
	case c.IsMany:
		return c.printList(env.Stdout, outboxes, results)
	case outboxes[0].err != nil:
		return outboxes[0].err
	case c.isJSON():
		return json.NewEncoder(env.Stdout).Encode(results[0])
	}
	return printStatus(env.Stdout, outboxes[0], results[0])
}

func (c *StatusCommand) printList(w io.Writer, found []*outbox, results []*doctor.Status) (err error) {
	outboxes, unread := []outboxStatus{}, 0
	for i, o := range found {
		status := results[i]
		if o.err != nil {
			unread++
			status = &doctor.Status{Problems: []setup.Finding{{Level: setup.Failure, Text: o.err.Error()}}}
		}
		outboxes = append(outboxes, outboxStatus{doctor.NewSummary(o.name, o.schema, status.Status, status.Problems), results[i]})
	}
	slices.SortFunc(outboxes, func(a, b outboxStatus) int { return doctor.CompareWorstFirst(a.Summary, b.Summary) })
	if c.isJSON() {
		err = json.NewEncoder(w).Encode(map[string]any{"outboxes": outboxes})
	} else {
		err = printOutboxes(w, outboxes)
	}
	if err == nil && unread > 0 {
		return fmt.Errorf("%d of %s can't be read", unread, formatOutboxCount(len(outboxes)))
	}
	return err
}

func printOutboxes(w io.Writer, outboxes []outboxStatus) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	if len(outboxes) == 0 {
		fmt.Fprintln(t, noOutboxText)
		return t.Flush()
	}
	withProblems := len(slices.DeleteFunc(slices.Clone(outboxes), func(o outboxStatus) bool { return o.State == setup.OK }))
	fmt.Fprintf(t, "%s, %d with problems\n\n", formatOutboxCount(len(outboxes)), withProblems)
	fmt.Fprintln(t, "OUTBOX\tPENDING\tFAILED\tDEAD\tOLDEST\tRELAYS\tOWNER\tPROBLEM")
	for _, o := range outboxes[:min(len(outboxes), maxStatusRows)] {
		numbers := "?\t?\t?\t?\t?\t?"
		if n := o.Counts; n != nil {
			numbers = fmt.Sprintf("%d\t%d\t%d\t%s\t%d\t%s", n.Pending, n.Failed, n.Dead, formatSeconds(n.OldestPendingAgeSeconds),
				len(o.Status.Relays), replaceControls(cmp.Or(o.Status.Owner, &admin.Owner{Name: "-"}).Name))
		}
		fmt.Fprintf(t, "%s\t%s\t%s\n", o.Name, numbers, replaceControls(o.Problem))
	}
	if more := len(outboxes) - maxStatusRows; more > 0 {
		fmt.Fprintf(t, "and %d more, %d with problems; --output json lists all\n", more, max(withProblems-maxStatusRows, 0))
	}
	fmt.Fprintln(t, "\nto see all about one of them:", setup.AddOutboxFlag("outbox-relay status", outboxes[0].Name, outboxes[0].Schema))
	return t.Flush()
}

// printStatus prints all about one outbox, its problems first.
func printStatus(w io.Writer, o *outbox, st *doctor.Status) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "outbox in database %s, schema %s, version %d\n\n", connection.NameDatabase(o.connConfig), o.schema, st.SchemaVersion)
	if len(st.Problems) == 0 {
		fmt.Fprintln(t, "all is well")
	} else if err := printFindings(t, st.Problems); err != nil {
		return err
	}
	printConsumerNotes(t, st.Status)
	fmt.Fprintln(t)
	if st.IsInboxOnly {
		fmt.Fprintln(t, "only the inbox of this schema is in use; the events are in the outboxes of their producers")
		return t.Flush()
	}
	for _, c := range st.StatusCounts() {
		about := ""
		if c.IsEstimated {
			about = "about "
		}
		fmt.Fprintf(t, "%s\t%s%d\t%s\n", c.Status, about, c.Count, c.Meaning)
	}
	fmt.Fprintf(t, "to see the events: %s --status STATUS\n", o.suggest("list"))
	fmt.Fprintf(t, "\nnext retry or scheduled event:\t%s\n", st.DescribeNextDue())
	if st.OldestPendingAgeSeconds != nil {
		fmt.Fprintf(t, "oldest event that should have been sent:\t%s old\n", formatSeconds(st.OldestPendingAgeSeconds))
	}
	if st.PausedEvents > 0 {
		fmt.Fprintf(t, "events that wait for the end of a pause:\t%d\n", st.PausedEvents)
	}
	if st.BulkEvents > 0 {
		fmt.Fprintf(t, "events that give way to live ones (bulk):\t%d\n", st.BulkEvents)
	}
	printRelays(t, st.Status)
	printTuning(t, st.Tuning)
	return t.Flush()
}

// printConsumerNotes prints the facts about consumers that are no problems.
func printConsumerNotes(w io.Writer, st *admin.Status) {
	if st.ConsumersNote == "" {
		fmt.Fprintln(w, "(not checked: consumers that have stopped, or whose inbox is in another database or schema)")
	} else if !st.IsInboxLocked {
		fmt.Fprintf(w, "(%s)\n", st.ConsumersNote)
	}
	for _, c := range st.Consumers {
		if !c.IsProblem() {
			fmt.Fprintf(w, "(%s)\n", c.Describe())
		}
	}
}

// formatSeconds formats a duration, or returns "-" if seconds is nil.
func formatSeconds(seconds *float64) string {
	if seconds == nil {
		return "-"
	}
	return admin.FormatDuration(event.ToDuration(*seconds))
}
