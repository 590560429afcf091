package command

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

const (
	// statusTimeout is the timeout for reading the status of one of many outboxes.
	statusTimeout = 15 * time.Second
	// maxStatusRows is the maximum number of outboxes in the printed table.
	maxStatusRows = 25
)

// outboxStatus is the status of one of many outboxes.
type outboxStatus struct {
	admin.Summary
	Status *fullStatus `json:"status"` // null if the outbox can't be read
}

// runAll prints a line for each outbox, the worst first. It returns an error if an outbox can't be read.
func (c *StatusCommand) runAll(ctx context.Context, env *Env) error {
	found, err := c.findOutboxes(ctx)
	if err != nil {
		return err
	}
	results := forEach(ctx, found, func(ctx context.Context, conn *pgx.Conn, t *outbox) (*fullStatus, error) {
		ctx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		if err := t.checkMatch(ctx, conn); err != nil {
			return nil, err
		}
		if err := admin.CheckNotLocked(ctx, conn, t.schema); err != nil {
			return nil, err
		}
		return readFullStatus(ctx, conn, t.schema, t.name)
	})
	outboxes, unread := []outboxStatus{}, 0
	for i, r := range found {
		o := outboxStatus{admin.NewSummary(r.name, r.schema), results[i]}
		if r.err != nil {
			unread++
			o.AddProblem(admin.Failing, r.err.Error())
		} else {
			o.summarize()
		}
		outboxes = append(outboxes, o)
	}
	slices.SortFunc(outboxes, func(a, b outboxStatus) int { return admin.CompareWorstFirst(a.Summary, b.Summary) })
	if c.isJSON() {
		err = json.NewEncoder(env.Stdout).Encode(map[string]any{"outboxes": outboxes})
	} else {
		err = printOutboxes(env.Stdout, outboxes)
	}
	if err == nil && unread > 0 {
		return fmt.Errorf("%d of %s can't be read", unread, formatOutboxCount(len(outboxes)))
	}
	return err
}

// summarize fills in the summary from o.Status.
func (o *outboxStatus) summarize() {
	o.SetCounts(o.Status.Status)
	for _, f := range o.Status.Problems {
		state := admin.Warning
		if f.Level == setup.Failure {
			state = admin.Failing
		}
		o.AddProblem(state, f.Check+": "+f.Text)
	}
	if text, _ := o.Status.OwnerProblem(); text != "" {
		o.AddProblem(admin.Warning, text)
	}
	if len(o.Status.Relays) == 0 {
		o.AddProblem(admin.Warning, "no relay is connected")
	}
}

func printOutboxes(w io.Writer, outboxes []outboxStatus) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	if len(outboxes) == 0 {
		fmt.Fprintln(t, noOutboxText)
		return t.Flush()
	}
	withProblems := slices.IndexFunc(outboxes, func(o outboxStatus) bool { return o.State == admin.OK })
	if withProblems < 0 {
		withProblems = len(outboxes)
	}
	fmt.Fprintf(t, "%s, %d with problems\n\n", formatOutboxCount(len(outboxes)), withProblems)
	fmt.Fprintln(t, "OUTBOX\tPENDING\tFAILED\tDEAD\tOLDEST\tRELAYS\tOWNER\tPROBLEM")
	for _, o := range outboxes[:min(len(outboxes), maxStatusRows)] {
		numbers := "?\t?\t?\t?\t?\t?"
		if n := o.Counts; n != nil {
			owner := "-"
			if o.Status.Owner != nil {
				owner = replaceControls(o.Status.Owner.Name)
			}
			numbers = fmt.Sprintf("%d\t%d\t%d\t%s\t%d\t%s", n.Pending, n.Failed, n.Dead,
				formatSeconds(n.OldestPendingAgeSeconds, admin.FormatDuration), len(o.Status.Relays), owner)
		}
		fmt.Fprintf(t, "%s\t%s\t%s\n", o.Name, numbers, replaceControls(o.Problem))
	}
	if more := len(outboxes) - maxStatusRows; more > 0 {
		fmt.Fprintf(t, "and %d more, %d with problems; --output json lists all\n", more, max(withProblems-maxStatusRows, 0))
	}
	fmt.Fprintln(t, admin.AddOutboxFlag("\nto see all about one of them: outbox-relay status", outboxes[0].Name))
	return t.Flush()
}
