package doctor

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/admin"
)

// maxReportAge returns the age above which a report is ignored. A relay reports once a minute, and if it is idle up to seven scans later. But
// its sessions can outlive it, in a pooler or if its machine has lost power.
func maxReportAge(report *event.Report) time.Duration {
	return 3*time.Minute + 7*event.ToDuration(report.ScanIntervalSeconds)
}

// CheckRouting checks that the connected relays report the same vhost, exchange and routing key template. If they do not, the destination
// of an event depends on which relay claims it.
func CheckRouting(relays []admin.ConnectedRelay) Finding {
	var routings []event.Routing
	var examples []string // describes one relay for each of routings
	for _, r := range relays {
		if r.Report == nil || r.Report.Routing == nil || r.ReportAgeSeconds == nil || *r.ReportAgeSeconds > maxReportAge(r.Report).Seconds() {
			continue
		}
		if routing := *r.Report.Routing; !slices.Contains(routings, routing) {
			routings = append(routings, routing)
			examples = append(examples, fmt.Sprintf("%s has vhost %q, exchange %q and routing key %q",
				r.Name, routing.Vhost, routing.Exchange, routing.RoutingKey))
		}
	}
	f := Finding{Check: "routing", Level: OK, Text: "no two relays report different destinations"}
	if len(routings) > 1 {
		f.warn("relays differ, so each destination gets only some events: "+strings.Join(examples, "; "),
			"give all relays the same vhost (--amqp-url), --exchange and --routing-key; then redeliver the events that went to the wrong place")
	}
	return f
}
