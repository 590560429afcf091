package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// StatusCommand prints the number of events in each status, the owner of the outbox, and the connected relays.
type StatusCommand struct {
	Output
	OutboxFlags
}

// statuses explains each status, in the order of an event's life.
var statuses = []struct {
	status  event.Status
	meaning string
}{
	{event.Pending, "waiting to be published: outbox-relay list --status PENDING"},
	{event.Publishing, "claimed by a relay"},
	{event.Published, "confirmed by RabbitMQ"},
	{event.Failed, "the relay will try again: outbox-relay list --status FAILED"},
	{event.Dead, "will not be tried again until an operator redelivers it: outbox-relay list --status DEAD"},
	{event.Discarded, "will not be sent: discarded or cancelled"},
}

// Run reads the status and prints it.
func (c *StatusCommand) Run(ctx context.Context, env *Env) error {
	if c.IsMany {
		return c.runAll(ctx, env)
	}
	st, err := withOne(ctx, &c.OutboxFlags, func(ctx context.Context, conn *pgx.Conn, o *outbox) (*fullStatus, error) {
		if err := o.checkMatch(ctx, conn); err != nil {
			return nil, err
		}
		return readFullStatus(ctx, conn, o.schema, o.name)
	})
	if err != nil {
		return err
	}
	if c.isJSON() {
		return json.NewEncoder(env.Stdout).Encode(st)
	}
	var text strings.Builder
	if err := errors.Join(printStatus(&text, c.ChosenSchema, st.Status), printProblems(&text, st.Problems)); err != nil {
		return err
	}
	_, err = io.WriteString(env.Stdout, admin.AddOutboxFlag(text.String(), orEmpty(c.Outbox)))
	return err
}

// fullStatus is the status of an outbox with the problems of its database.
type fullStatus struct {
	*admin.Status
	Problems []setup.Finding `json:"problems"`
}

// readFullStatus reads the status of the outbox in a schema. name is empty unless it is one of many.
func readFullStatus(ctx context.Context, conn *pgx.Conn, schema, name string) (*fullStatus, error) {
	st, err := admin.ReadStatus(ctx, conn, schema)
	if err != nil {
		return nil, err
	}
	problems, err := doctor.FindProblems(ctx, conn, schema, st.Relays)
	if err != nil {
		return nil, err
	}
	return &fullStatus{st, nameFindings(problems, name)}, nil
}

func printProblems(w io.Writer, problems []setup.Finding) error {
	if len(problems) == 0 {
		return nil
	}
	if _, err := fmt.Fprint(w, "\nproblems in the database (outbox-relay doctor checks more):\n"); err != nil {
		return err
	}
	return printFindings(w, problems)
}

func printStatus(w io.Writer, schema string, st *admin.Status) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "outbox in schema %s, version %d\n\n", schema, st.SchemaVersion)
	if len(st.Pauses) > 0 {
		fmt.Fprintln(t, formatPauses(st.Pauses))
	}
	known := map[event.Status]bool{}
	for _, s := range statuses {
		known[s.status] = true
		about := ""
		if st.IsEstimated(s.status) {
			about = "about "
		}
		fmt.Fprintf(t, "%s\t%s%d\t%s\n", s.status, about, st.Events[s.status], s.meaning)
	}
	for _, s := range slices.Sorted(maps.Keys(st.Events)) {
		if !known[s] {
			fmt.Fprintf(t, "%s\t%d\ta status that only a newer version of this program knows\n", s, st.Events[s])
		}
	}

	fmt.Fprintf(t, "\noldest event that should have been sent:\t%s\n", formatSeconds(st.OldestPendingAgeSeconds, func(age time.Duration) string {
		return admin.FormatDuration(age) + " old"
	}))
	fmt.Fprintf(t, "next retry or scheduled event:\t%s\n", formatSeconds(st.NextDueSeconds, func(due time.Duration) string {
		switch {
		case due > 0:
			return "in " + admin.FormatDuration(due)
		case due > -event.LateThreshold: // the relay is about to claim it
			return "now"
		}
		return "was due " + admin.FormatDuration(-due) + " ago, and is late"
	}))

	if st.PausedEvents > 0 {
		fmt.Fprintf(t, "events that wait for the end of a pause:\t%d\n", st.PausedEvents)
	}
	if st.BulkEvents > 0 {
		fmt.Fprintf(t, "events that give way to live ones (bulk):\t%d\n", st.BulkEvents)
	}
	if st.RejectedEvents > 0 {
		fmt.Fprintf(t, "events that wait for their destination:\t%d; to try some at once: "+
			"outbox-relay redeliver --status PENDING --outcome nacked --event-type TYPE\n", st.RejectedEvents)
	}
	if st.NeverDue > 0 {
		fmt.Fprintf(t, "PENDING, but never due:\t%d, because available_at is infinity; to send one: outbox-relay redeliver ID\n", st.NeverDue)
	}
	if st.KeysHeldByDead > 0 {
		fmt.Fprintf(t, "ordering keys that wait for a DEAD event:\t%d: outbox-relay list --held\n", st.KeysHeldByDead)
	}
	if st.KeysHeldByFailed > 0 {
		fmt.Fprintf(t, "ordering keys that wait for a FAILED event:\t%d: outbox-relay list --held\n", st.KeysHeldByFailed)
	}

	printRelays(t, st)
	printTuning(t, st.Tuning)
	return t.Flush()
}

// formatSeconds returns the text that describe returns for this number of seconds, or "none" if seconds is nil.
func formatSeconds(seconds *float64, describe func(time.Duration) string) string {
	if seconds == nil {
		return "none"
	}
	return describe(event.ToDuration(*seconds).Round(time.Millisecond))
}
