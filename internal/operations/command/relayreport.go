package command

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
)

// printRelayReport prints the last report that a relay has saved in the database. The report says how the relay found its events, and
// whether it receives notifications.
func printRelayReport(w io.Writer, relay *admin.ConnectedRelay) error {
	r := relay.Report
	if r == nil || relay.ReportAgeSeconds == nil {
		_, err := fmt.Fprintf(w, "\n%s has not reported yet how it finds events\n", relay.Name)
		return err
	}
	var b strings.Builder
	fmt.Fprintf(&b, "\n%s reported %s ago, for the last %s:\n", relay.Name,
		event.ToDuration(*relay.ReportAgeSeconds).Round(time.Second), event.ToDuration(r.PeriodSeconds).Round(time.Second))
	var found []string
	for reason, f := range r.FoundByReason {
		found = append(found, fmt.Sprintf("%s %d (lag p50 %s, p99 %s)",
			reason, f.Events, admin.ToRoundedDuration(f.LagP50Seconds), admin.ToRoundedDuration(f.LagP99Seconds)))
	}
	slices.Sort(found)
	if len(found) == 0 {
		found = []string{"none"}
	}
	fmt.Fprintf(&b, "  events published, by the wake-up that found them: %s\n", strings.Join(found, ", "))
	switch {
	case r.Wake == "none":
		b.WriteString("  listener: off\n")
	case !r.ListenerConnected:
		fmt.Fprintf(&b, "  listener: NOT CONNECTED, missed notifications: %d\n", r.MissedNotifications)
	default:
		fmt.Fprintf(&b, "  listener: connected, hears its own notification after %s, missed notifications: %d\n", admin.ToRoundedDuration(r.RoundTripSeconds), r.MissedNotifications)
	}
	fmt.Fprintf(&b, "  %s\n", r.Advice)
	if r.NotificationsFail {
		b.WriteString("  to find out why no notification came: outbox-relay doctor\n")
	}
	_, err := io.WriteString(w, b.String())
	return err
}
