package command

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/stats"
)

// printRelays prints the owner of the outbox, and a line for each connected relay.
func printRelays(w io.Writer, st *admin.Status) {
	if st.Owner != nil {
		fmt.Fprintf(w, "\nrelay %s owns the outbox since %s\n", replaceControls(st.Owner.Name), st.Owner.Since.Format(time.RFC3339))
	}
	if len(st.Relays) > 0 {
		fmt.Fprint(w, "\nrelays connected:\n")
	}
	for _, r := range st.Relays {
		since, task := "?", "stands by"
		if r.ConnectedAt != nil {
			since = r.ConnectedAt.Format(time.RFC3339)
		}
		if r.IsOwner {
			task = "owner"
		} else if st.IsHotStandby {
			task = ""
		}
		fmt.Fprintf(w, "%s  since %s  %d sessions  %s\n  %s\n", r.Name, since, r.Sessions, task, replaceControls(describeReport(&r)))
		if r.Report != nil {
			fmt.Fprintf(w, "  %s\n", replaceControls(r.DescribeRouting()))
		}
	}
	if len(st.Relays) == 1 && st.Relays[0].IsOwner {
		fmt.Fprintln(w, "no other relay is connected that could take over")
	}
}

// describeReport says how a relay has found its events, and whether it receives notifications.
func describeReport(relay *admin.ConnectedRelay) string {
	r := relay.Report
	if r == nil {
		return "has not reported yet how it finds events"
	}
	var found []string
	for _, reason := range slices.Sorted(maps.Keys(r.FoundByReason)) {
		found = append(found, fmt.Sprintf("%d found by %s", r.FoundByReason[reason], reason))
	}
	listener := "NOT CONNECTED"
	if r.Wake == "none" {
		listener = "off"
	} else if r.ListenerConnected {
		listener = "connected"
	}
	return fmt.Sprintf("reported %s ago: listener %s; in %s published %s", formatSeconds(relay.ReportAgeSeconds), listener,
		admin.FormatDuration(event.ToDuration(r.PeriodSeconds)), cmp.Or(strings.Join(found, ", "), "none"))
}

// printTuning prints the comparison of scan intervals, if there is one. w is a tabwriter.
func printTuning(w io.Writer, tuning *stats.Tuning) {
	if tuning == nil {
		return
	}
	fmt.Fprint(w, "\n--scan-interval\tworst delay after a lost notification\tstatements a minute when idle\n")
	for _, i := range tuning.Intervals {
		mark := ""
		if i.IsPresent {
			mark = " (now)"
		}
		fmt.Fprintf(w, "%s%s\t%[1]s\t%[3]d\n", admin.ToRoundedDuration(i.Seconds), mark, i.IdleStatements)
	}
	fmt.Fprintln(w, strings.ReplaceAll(tuning.Advice, ". ", ".\n")) // a line for each sentence
}
