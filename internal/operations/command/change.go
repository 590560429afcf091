package command

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/user"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"
	"golang.org/x/term"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/escape"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// RedeliverCommand makes relays publish events again.
type RedeliverCommand struct {
	ChangeFlags
	Rate  float64 `name:"rate" placeholder:"N" help:"Maximum number of events per second in all outboxes together, to protect RabbitMQ and the consumers; if not given, there is no limit."`
	Queue *string `name:"queue" placeholder:"NAME" help:"Send the events only to this queue; if not given, to each queue that is bound for them."`
	Stdin bool    `name:"stdin" help:"Read the events from the output of list --for-redeliver. Without --queue, each goes only to the queue that it came from."`
}

// CorrectCommand changes the messages of FAILED, DEAD and held events, and makes relays publish them.
type CorrectCommand struct {
	admin.Correction `group:"What to change:"`
	ChangeFlags
}

// DiscardCommand marks events as DISCARDED, so that no relay publishes them.
type DiscardCommand struct {
	ChangeFlags
}

// ChangeFlags are the arguments and flags that the commands redeliver, correct and discard share.
type ChangeFlags struct {
	IDs    []string `arg:"" optional:"" name:"id" help:"Event ids. Without ids, the filters select the events."`
	Filter `group:"Which events:"`
	Reason string `name:"reason" placeholder:"WHY" help:"Why you change the events; required, except with --dry-run. It is saved in the audit table and in each event's timeline."`
	DryRun bool   `name:"dry-run" help:"Show which events would be changed, but change nothing."`
	Yes    bool   `name:"yes" help:"Do not ask for confirmation; required if standard input is not a terminal."`
	Output
	OutboxFlags
}

// Run redelivers the selected events.
func (c *RedeliverCommand) Run(ctx context.Context, env *Env) error {
	change := &admin.Change{Request: admin.Request{Action: "redeliver"}, Rate: c.Rate, Queue: c.Queue}
	if c.Stdin {
		if len(c.IDs) > 0 {
			return &UsageError{"give either ids or --stdin, not both"}
		}
		queues, err := readWithContext(ctx, func() (map[string]string, error) { return readPipedEvents(env.Stdin) })
		if err != nil {
			return fmt.Errorf("reading standard input: %w", err)
		}
		c.IDs, change.QueueByID = slices.Sorted(maps.Keys(queues)), queues
	}
	return c.run(ctx, env, change)
}

// Run corrects the selected events.
func (c *CorrectCommand) Run(ctx context.Context, env *Env) error {
	return c.run(ctx, env, &admin.Change{Request: admin.Request{Action: "correct"}, Correction: &c.Correction})
}

// Run discards the selected events.
func (c *DiscardCommand) Run(ctx context.Context, env *Env) error {
	return c.run(ctx, env, &admin.Change{Request: admin.Request{Action: "discard"}})
}

// changeOutput is the JSON output of the commands redeliver, correct and discard for one outbox.
type changeOutput struct {
	Preview *admin.Preview `json:"preview"`
	admin.Result
}

// run shows one preview for all outboxes, asks for confirmation, and applies the change to each.
func (c *ChangeFlags) run(ctx context.Context, env *Env, change *admin.Change) error {
	change.IDs, change.Filter, change.Reason, change.By, change.DryRun = c.IDs, admin.FilterParams(c.Filter), c.Reason, osUser(), c.DryRun
	switch err := change.Check(); {
	case err != nil:
		return &UsageError{err.Error()}
	case c.IsMany && len(c.IDs) > 0:
		return errNeedsOneOutbox
	case !c.DryRun && !c.Yes && (!isTerminal(env.Stdin) || c.isJSON()):
		return &UsageError{"nothing was changed: there is no terminal to ask for confirmation; check with --dry-run, and then add --yes"}
	}
	outboxes, err := c.findOutboxesToChange(ctx)
	if err != nil {
		return err
	}
	outputs := forEachOpen(ctx, outboxes, func(a *admin.Outbox, _ *outbox) (*changeOutput, error) {
		preview, err := a.Preview(ctx, change)
		return &changeOutput{preview, admin.Result{Remarks: []admin.Remark{}}}, err
	})
	printDatabase(c.text(env), outboxes)
	total := printPreviews(c.text(env), outboxes, outputs)
	if change.Correction != nil && total > 0 {
		fmt.Fprintln(c.text(env), "the correction:", change.Correction.Describe())
	}
	var toChange []*outbox
	for o, output := range succeeded(outboxes, outputs) {
		if !c.DryRun && (output.Preview.Count > 0 || len(c.IDs) > 0) { // with ids, the result says which events do not exist
			toChange = append(toChange, o)
		}
	}
	if len(toChange) > 0 && !c.Yes {
		if err := checkFailures(outboxes); err != nil {
			fmt.Fprintln(env.Stderr, err)
		}
		if err := confirm(ctx, env, change.Question(total)); err != nil {
			return err
		}
	}
	if len(toChange) > 0 && change.Rate > 0 {
		fmt.Fprintf(c.text(env), "at %g a second this takes %s; Ctrl-C leaves the rest as it is\n", change.Rate,
			admin.FormatDuration(event.ToDuration(float64(total)/change.Rate)))
	}
	p := progress{w: c.text(env), total: len(toChange)}
	forEachOpen(ctx, toChange, func(a *admin.Outbox, o *outbox) (_ *changeOutput, err error) {
		output, printedAt := outputs[slices.Index(outboxes, o)], time.Now()
		output.Result, err = a.Apply(ctx, change, output.Preview.Selection, func(r admin.Result) {
			if time.Since(printedAt) >= progressInterval {
				printedAt = time.Now()
				p.print(o, fmt.Sprintf("%d of %d events", r.Done(), output.Preview.Count))
			}
		})
		p.printResult(o, change.Describe(output.Result))
		if err == nil && output.Unchanged > 0 {
			err = errors.New(english.Plural(int(output.Unchanged), "event was", "events were") + " not changed, see above")
		}
		return output, err
	})
	return finish(env, c.Output, &c.OutboxFlags, outboxes, outputs)
}

// progressInterval is the time between two lines about a long change of one outbox.
const progressInterval = 5 * time.Second

// printPreviews prints the previews as one table, and returns the number of events.
func printPreviews(w io.Writer, outboxes []*outbox, outputs []*changeOutput) (total int64) {
	t, notes := table{header: "EVENTS\tSTATUS\tTYPE\tOLDEST\tNEWEST"}, ""
	for o, output := range succeeded(outboxes, outputs) {
		p := output.Preview
		total += p.Count
		for _, g := range p.Groups {
			t.add(o, g.Count, g.Status, g.Type, admin.FormatTime(&g.Oldest), admin.FormatTime(&g.Newest))
		}
		if p.Following > 0 {
			notes += fmt.Sprintf("%sthen these follow: %s, because of the same ordering key\n", o.label(), formatEventsWait(p.Following))
		}
		for _, warning := range p.Warnings {
			notes += fmt.Sprintf("%swarning: %s\n", o.label(), replaceControls(warning))
		}
	}
	t.print(w, outboxes, "no such events")
	if len(t.rows) > 1 {
		notes += formatEventCount(total) + " in total\n"
	}
	fmt.Fprint(w, notes)
	return total
}

func isTerminal(stream any) bool {
	if w, ok := stream.(escape.Writer); ok {
		stream = w.Out
	}
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// confirm prints the question, and returns an error unless the user answers yes.
func confirm(ctx context.Context, env *Env, question string) error {
	fmt.Fprintf(env.Stderr, "%s [y/N] ", question)
	answer := bufio.NewScanner(env.Stdin)
	if _, err := readWithContext(ctx, func() (bool, error) { return answer.Scan(), answer.Err() }); err != nil {
		return err
	}
	switch strings.ToLower(strings.TrimSpace(answer.Text())) {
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
