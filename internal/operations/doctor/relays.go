package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/publisher"
)

// maxSilence is how long a relay may run no statement, in addition to its scan interval, and how long it may take for its first report.
const maxSilence = 30 * time.Second

// relayProblems describes each problem that a relay can report. Each text follows the names of the relays.
var relayProblems = []struct {
	check, text, remedy string
	stopsEvents         bool
	cause               func(*event.Problems) string
}{
	{
		check: DatabaseCheck, text: "can't use the outbox", stopsEvents: true,
		remedy: "fix the cause; the relay continues by itself",
		cause:  func(p *event.Problems) string { return p.Database },
	},
	{
		check: BrokerCheck, text: "can't use RabbitMQ", stopsEvents: true,
		remedy: "fix the cause, and the relay continues by itself; or correct its --amqp-url, and restart it",
		cause:  func(p *event.Problems) string { return p.Broker },
	},
	{
		check: "exchange", text: "can't publish to --exchange", stopsEvents: true,
		remedy: "fix the cause; the relay notices that within half a minute",
		cause:  func(p *event.Problems) string { return p.Exchange },
	},
	{
		check: ListenerCheck, text: "can't get notifications, and must poll for events",
		remedy: "fix the cause, and the relay continues by itself; or correct its --listen-url, and restart it",
		cause:  func(p *event.Problems) string { return p.Listener },
	},
	{
		check: "config file", text: "did not apply the config file",
		remedy: "correct the file, and send SIGHUP again; or restart the relay if the file is right",
		cause:  func(p *event.Problems) string { return p.Reload },
	},
	{
		check: "operations page", text: "can't redeliver, discard or pause through the page and the API",
		remedy: "if the role is no tenant's, make it a member of outbox_operator; or to only look, use --viewer-token in place of --api-token",
		cause:  func(p *event.Problems) string { return p.Page },
	},
}

// judgeReports returns a finding for each reason why a relay could not send events now, or would send them in another way than the others.
// Older relays report neither, which is no finding.
func judgeReports(relays []admin.ConnectedRelay) (f findings) {
	var silent, reporting []admin.ConnectedRelay
	for _, r := range relays {
		if isSilent(&r) {
			silent = append(silent, r)
		} else if r.Report != nil && r.Report.State != nil && r.Report.Routing != nil {
			reporting = append(reporting, r)
		}
	}
	if len(silent) > 0 {
		f.warn("silent relays", nameRelays(silent)+" stopped reporting or never began, and may be unable to send events",
			advise("see the log; restart a relay that hangs"))
	}
	for _, problem := range relayProblems {
		affected := slices.DeleteFunc(slices.Clone(reporting), func(r admin.ConnectedRelay) bool { return problem.cause(&r.Report.State.Problems) == "" })
		if len(affected) == 0 {
			continue
		}
		level := setup.Warning
		hasOwner := slices.ContainsFunc(affected, func(r admin.ConnectedRelay) bool { return r.IsOwner })
		if problem.stopsEvents && (hasOwner || len(affected) == len(relays)) {
			level = setup.Failure
		}
		f = append(f, setup.Finding{
			Check: problem.check, Level: level, Text: nameRelays(affected) + " " + problem.text,
			Cause: problem.cause(&affected[0].Report.State.Problems), Remedy: advise(problem.remedy),
		})
	}
	return append(f, judgeSettings(reporting)...)
}

// isSilent reports whether a relay is connected, but does not work. An idle relay saves its report only once an hour. But it runs a statement
// every few seconds, and PostgreSQL shows when.
func isSilent(r *admin.ConnectedRelay) bool {
	if r.Report == nil { // the owner has its heartbeat
		return !r.IsOwner && r.ConnectedSeconds != nil && event.ToDuration(*r.ConnectedSeconds) > maxSilence
	}
	if r.Report.State == nil || r.Report.State.MayUsePooler {
		return false
	}
	if r.IdleSeconds == nil {
		return event.ToDuration(*r.ReportAgeSeconds) > admin.MaxReportAge
	}
	return event.ToDuration(*r.IdleSeconds-r.Report.ScanIntervalSeconds) > maxSilence
}

// judgeSettings compares the settings of each relay with those of the owner, or if it is not among them, with those of the first relay.
func judgeSettings(relays []admin.ConnectedRelay) (f findings) {
	if len(relays) < 2 {
		return nil
	}
	const check = "settings of relays"
	model := relays[max(slices.IndexFunc(relays, func(r admin.ConnectedRelay) bool { return r.IsOwner }), 0)]
	modelName := nameRelays([]admin.ConnectedRelay{model})
	for i, r := range relays {
		name := nameRelays(relays[i : i+1])
		differences, changesDestination := publisher.CompareRouting(r.Report.Routing, model.Report.Routing)
		text := fmt.Sprintf("%s would not send events as %s does: it has %s", name, modelName, differences)
		remedy := advise("stop the relay whose settings are wrong, or restart it with those of the other; " +
			"if you are changing them, this ends with the last restart")
		if changesDestination {
			f.fail(check, text, remedy)
		} else if differences != "" {
			f.warn(check, text, remedy)
		}
	}
	return f
}

// nameRelays returns a text such as "relay host/1 (the owner)" or "relays host/1, host/2".
func nameRelays(relays []admin.ConnectedRelay) string {
	var names []string
	for _, r := range relays {
		if r.IsOwner {
			r.Name += " (the owner)"
		}
		names = append(names, r.Name)
	}
	if len(names) == 1 {
		return "relay " + names[0]
	}
	return "relays " + strings.Join(names, ", ")
}

// judgeRelays returns the findings about the owner and the other relays.
func judgeRelays(s *admin.Status) (f findings) {
	var names []string
	for _, r := range s.Relays {
		names = append(names, r.Name)
		if r.IsOwner && r.Report != nil && r.Report.NotificationsFail {
			f.warn("missed notifications", "no notification has reached relay "+r.Name+" since it last missed one, so events wait for the scan",
				advise("if no check of doctor shows the cause, look for a writer that sets session_replication_role = replica "+
					"(as logical replication does) or outbox_relay.notify = off in its session, "+
					"disables the trigger for a while, or has failed at its commit; the warning ends with the next notification"))
		}
	}
	switch connected := cmp.Or(strings.Join(names, ", "), "none that PostgreSQL names"); {
	case s.IsHotStandby: // only the primary knows the relays
	case s.Owner != nil && s.Owner.OverdueSeconds > 0:
		f.warn("relays", fmt.Sprintf("the heartbeat of the owner %s is overdue by %s", s.Owner.Name, admin.FormatDuration(event.ToDuration(s.Owner.OverdueSeconds))),
			advise("see the logs of the relays first, because PostgreSQL may refuse their logins or writes; "+
				"if the owner has died or hangs, start another relay, which also sends the PUBLISHING events"))
	case s.Owner != nil && len(s.LostRelays) > 0:
		f.warn("relays", strings.Join(s.LostRelays, ", ")+" died or lost the database, and no relay stands by; connected: "+connected,
			advise("see its log, and if it has died, start a relay in its place; "+
				"otherwise this warning ends within "+admin.FormatDuration(admin.MaxReportAge)))
	case s.Owner != nil:
		f.ok("relays", "the owner is %s; connected: %s", s.Owner.Name, connected)
	case len(names) > 0:
		f.warn("relays", "no relay owns the outbox; connected: "+connected,
			advise("see their logs; a relay takes the outbox only if it can use RabbitMQ and write to PostgreSQL"))
	case s.IsInboxOnly:
		f.ok(InboxOnlyCheck, "consumers use this schema, and it has no events, so it needs no relay")
	default:
		f.warn("relays", "no relay is connected",
			advise("if one runs, see its log, because it may be unable to log in; otherwise start one: outbox-relay run"))
	}
	return append(f, judgeReports(s.Relays)...)
}
