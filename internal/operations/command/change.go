package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"strings"
	"text/tabwriter"

	"github.com/google/uuid"
	"golang.org/x/term"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// RedeliverCommand makes relays publish events again.
type RedeliverCommand struct {
	ChangeFlags
	Rate  *float64 `name:"rate" placeholder:"N" help:"Maximum number of events per second, to protect RabbitMQ and the consumers; if not given, there is no limit."`
	Queue *string  `name:"queue" placeholder:"NAME" help:"Send the events only to this queue; if not given, to each queue that is bound for them."`
}

// DiscardCommand marks events as DISCARDED, so that no relay publishes them.
type DiscardCommand struct {
	ChangeFlags
}

// ChangeFlags are the arguments and flags that the commands redeliver and discard share.
type ChangeFlags struct {
	IDs    []string `arg:"" optional:"" name:"id" help:"Event ids. Without ids, the filters select the events."`
	Filter `group:"Which events:"`
	Reason string `name:"reason" placeholder:"WHY" help:"Why you change the events; required, except with --dry-run. It is saved in the audit table and in each event's timeline."`
	DryRun bool   `name:"dry-run" help:"Show which events would be changed, but change nothing."`
	Yes    bool   `name:"yes" help:"Do not ask for confirmation; required if standard input is not a terminal."`
	Output

	config.File     `group:"General:"`
	config.Database `group:"PostgreSQL:"`
	config.Choice   `group:"PostgreSQL:"`
}

// UsageError is a mistake in the command line that is noticed only while the command runs. The program then ends with exit code 2, as after
// other mistakes in the command line.
type UsageError struct{ text string }

func (e *UsageError) Error() string { return e.text }

// AfterApply checks the arguments without using the database. Kong calls it after parsing.
func (c *ChangeFlags) AfterApply() error {
	for _, id := range c.IDs {
		if _, err := uuid.Parse(id); err != nil {
			return fmt.Errorf("%q is not an event id: it must be a UUID", id)
		}
	}
	switch {
	case len(c.IDs) == 0 && c.filterParams().Empty():
		return errors.New("say which events: give their ids, or filters such as --status DEAD")
	case len(c.IDs) > 0 && !c.filterParams().Empty():
		return errors.New("give ids or filters, not both")
	case strings.TrimSpace(c.Reason) == "" && !c.DryRun:
		return errors.New("missing flags: --reason=WHY")
	}
	return nil
}

// AfterApply checks the rate and the queue. Kong calls it after parsing.
func (c *RedeliverCommand) AfterApply(l *config.Loader) error {
	if c.Rate != nil && !(*c.Rate > 0) {
		l.AddProblem("rate", *c.Rate, "must be above 0")
	}
	if c.Queue != nil && *c.Queue == "" { // such as --queue="$QUEUE" in a script that has not set the variable
		l.AddProblem("queue", *c.Queue, "must be the name of a queue")
	}
	return nil
}

// Run redelivers the selected events.
func (c *RedeliverCommand) Run(ctx context.Context, env *Env) error {
	op := operation{promptStart: "Send again", doneText: "will be sent again", redelivery: true, queue: orEmpty(c.Queue)}
	if op.queue != "" {
		op.promptEnd = " only to queue " + replaceControls(op.queue)
		op.doneText += op.promptEnd
	}
	if c.Rate != nil {
		op.rate = *c.Rate
		op.doneText += fmt.Sprintf(", %g a second", op.rate)
	}
	op.apply = func(o *admin.Outbox, s admin.Selection, options admin.ChangeOptions, report func([]admin.ChangeResult)) error {
		return o.Redeliver(ctx, s, options, report)
	}
	return c.run(ctx, env, &op)
}

// Run discards the selected events.
func (c *DiscardCommand) Run(ctx context.Context, env *Env) error {
	op := operation{promptStart: "Discard for good", doneText: "discarded"}
	op.apply = func(o *admin.Outbox, s admin.Selection, options admin.ChangeOptions, report func([]admin.ChangeResult)) error {
		return o.Discard(ctx, s, options, report)
	}
	return c.run(ctx, env, &op)
}

// operation describes what the redeliver command or the discard command does to the selected events.
type operation struct {
	promptStart string  // start of the question for confirmation, such as "Send again" in "Send again 5 events only to queue billing?"
	promptEnd   string  // end of this question, such as " only to queue billing", or empty
	doneText    string  // printed after the number of changed events, such as "discarded" in "5 events discarded"
	redelivery  bool    // whether this is a redelivery, not a discard
	rate        float64 // maximum number of events per second, or 0 for no limit
	queue       string  // the only queue that gets the events, or empty for all queues that are bound for them

	// apply changes the selected events in batches, and calls report with the results of each batch.
	apply func(o *admin.Outbox, s admin.Selection, options admin.ChangeOptions, report func([]admin.ChangeResult)) error
}

// changeSummary is the JSON output of the commands redeliver and discard. The JSON names must not change, because scripts use them.
type changeSummary struct {
	Preview   *admin.Preview       `json:"preview"`
	Changed   int                  `json:"done"`    // number of changed events
	Unchanged []admin.ChangeResult `json:"left"`    // results for events that could not be changed, each with the reason
	Skipped   int                  `json:"skipped"` // number of events that were left out, because their status has changed since the preview
}

// run selects the events, shows a preview, asks for confirmation, and applies the operation.
func (c *ChangeFlags) run(ctx context.Context, env *Env, op *operation) error {
	isInteractive := isTerminal(env.Stdin) && !c.isJSON()
	if !c.DryRun && !c.Yes && !isInteractive {
		return &UsageError{"nothing was changed: there is no terminal to ask for confirmation; check with --dry-run, and then add --yes"}
	}
	conn, err := connectToOutbox(ctx, &c.Database)
	if err != nil {
		return err
	}
	defer connection.Close(ctx, conn)
	o, err := admin.New(conn, c.Schema)
	if err != nil {
		return err
	}
	s, err := c.selectEvents(ctx, o, op.redelivery)
	if err != nil {
		return err
	}
	summary := changeSummary{Unchanged: []admin.ChangeResult{}}
	if summary.Preview, err = o.Preview(ctx, s, op.redelivery, op.queue); err != nil {
		return err
	}
	selected := int(summary.Preview.Count)
	if !c.isJSON() {
		printPreview(env.Stdout, summary.Preview)
	}
	if selected == 0 && len(s.IDs) == 0 || c.DryRun { // if ids were given, continue, so that the results say which events do not exist
		return c.finish(env, &summary, nil)
	}
	if !c.Yes {
		if err := confirm(ctx, env, fmt.Sprintf("%s %s%s?", op.promptStart, formatEventCount(selected), op.promptEnd)); err != nil {
			return err
		}
	}
	if op.rate > 0 && !c.isJSON() {
		fmt.Fprintf(env.Stdout, "at %g a second this takes %s; Ctrl-C leaves the rest as it is\n", op.rate,
			admin.FormatDuration(event.ToDuration(float64(selected)/op.rate)))
	}
	options := admin.ChangeOptions{Reason: c.Reason, OSUser: osUser(), Rate: op.rate, Queue: op.queue}
	err = op.apply(o, s, options, func(results []admin.ChangeResult) {
		for _, r := range results {
			if r.Changed {
				summary.Changed++
			} else {
				summary.Unchanged = append(summary.Unchanged, r)
			}
		}
	})
	if err == nil {
		summary.Skipped = max(selected-summary.Changed-len(summary.Unchanged), 0)
	}
	if !c.isJSON() {
		printSummary(env.Stdout, &summary, op)
	}
	return c.finish(env, &summary, err)
}

// finish prints the summary if the output format is JSON. It returns err if that is not nil. Otherwise it returns an error if some of the
// events were not changed, so that the exit code is 1.
func (c *ChangeFlags) finish(env *Env, summary *changeSummary, err error) error {
	if c.isJSON() {
		err = errors.Join(err, json.NewEncoder(env.Stdout).Encode(summary))
	}
	if err == nil && len(summary.Unchanged) > 0 {
		return fmt.Errorf("%s, see above", formatUnchangedCount(len(summary.Unchanged)))
	}
	return err
}

// selectEvents returns a selection of the events whose ids were given, or if there are none, of those that match the filter flags now.
func (c *ChangeFlags) selectEvents(ctx context.Context, o *admin.Outbox, isRedelivery bool) (s admin.Selection, err error) {
	if len(c.IDs) == 0 {
		return o.Select(ctx, *c.filterParams(), isRedelivery)
	}
	for _, text := range c.IDs {
		s.IDs = append(s.IDs, uuid.MustParse(text))
	}
	return s, nil
}

func printPreview(w io.Writer, p *admin.Preview) {
	if p.Count == 0 {
		fmt.Fprintln(w, "no such events")
		return
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "EVENTS\tSTATUS\tTYPE\tOLDEST\tNEWEST")
	for i := range p.Groups {
		g := &p.Groups[i]
		fmt.Fprintf(t, "%d\t%s\t%s\t%s\t%s\n", g.Count, g.Status, replaceControls(g.Type), admin.FormatTime(&g.Oldest), admin.FormatTime(&g.Newest))
	}
	if len(p.Groups) > 1 {
		fmt.Fprintf(t, "%d\tin total\t\t%s\t%s\n", p.Count, admin.FormatTime(p.Oldest), admin.FormatTime(p.Newest))
	}
	_ = t.Flush()
	if p.Following > 0 {
		fmt.Fprintf(w, "then these follow: %s, because of the same ordering key\n", formatEventsWait(p.Following))
	}
	for _, warning := range p.Warnings {
		fmt.Fprintf(w, "warning: %s\n", replaceControls(warning))
	}
}

// maxUnchangedPrinted is the maximum number of unchanged events that printSummary lists.
const maxUnchangedPrinted = 20

func printSummary(w io.Writer, summary *changeSummary, op *operation) {
	for i, r := range summary.Unchanged {
		if i == maxUnchangedPrinted {
			fmt.Fprintf(w, "and %d more\n", len(summary.Unchanged)-i)
			break
		}
		fmt.Fprintf(w, "not changed: %s: %s\n", r.ID, r.Error)
	}
	fmt.Fprintf(w, "%s %s\n", formatEventCount(summary.Changed), op.doneText)
	if summary.Skipped > 0 {
		fmt.Fprintf(w, "%s, because the status has changed since the preview\n", formatUnchangedCount(summary.Skipped))
	}
}

// formatEventCount returns "1 event" or "2 events".
func formatEventCount(n int) string {
	if n == 1 {
		return "1 event"
	}
	return fmt.Sprintf("%d events", n)
}

// formatUnchangedCount returns "1 event was not changed" or "2 events were not changed".
func formatUnchangedCount(n int) string {
	if n == 1 {
		return "1 event was not changed"
	}
	return fmt.Sprintf("%d events were not changed", n)
}

func isTerminal(r io.Reader) bool {
	f, ok := r.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// confirm prints the question, and returns an error unless the user answers yes.
func confirm(ctx context.Context, env *Env, question string) error {
	fmt.Fprintf(env.Stderr, "%s [y/N] ", question)
	answer, err := readLine(ctx, env.Stdin)
	if err != nil {
		return err
	}
	switch strings.ToLower(strings.TrimSpace(answer)) {
	case "y", "yes":
		return nil
	}
	return errors.New("nothing was changed")
}

// osUser returns the name of the user who runs this program, and the host name, such as "ann@laptop". Both are saved in the audit table.
func osUser() string {
	name := "unknown"
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	host, err := os.Hostname()
	if err != nil {
		return name
	}
	return name + "@" + host
}
