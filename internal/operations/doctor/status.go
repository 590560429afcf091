package doctor

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/sql"
)

// The names of the checks whose findings the operations page treats specially.
const (
	DatabaseCheck = "PostgreSQL"
	BrokerCheck   = "RabbitMQ"
	ListenerCheck = "listener"
	DeadCheck     = "DEAD events"
	FailedCheck   = "FAILED events"
	LateCheck     = "late events"
	RejectedCheck = "rejected events"
	KeysCheck     = "ordering keys"
	PauseCheck    = "pause"
)

// maxLateness is how late an event may be before this counts as a problem. deploy/chart/alerts.yml has the same limit.
const maxLateness = time.Minute

// Status is the status of an outbox with its problems.
type Status struct {
	*admin.Status
	Problems []setup.Finding `json:"problems"` // the worst first
}

// ReadStatus reads the status of an outbox, and runs those checks of [Examine] that are quick and need none of the relay's settings.
// name is empty unless the outbox is one of many.
func ReadStatus(ctx context.Context, db sql.Database, schema, name string) (*Status, error) {
	status, ofStatus, err := readAndJudge(ctx, db, schema)
	if err != nil {
		return nil, err
	}
	anyRelayListens := slices.ContainsFunc(status.Relays, func(r admin.ConnectedRelay) bool { return r.Report == nil || r.Report.Wake == "notify" })
	found, err := readSetup(ctx, db, schema, status.Relays, anyRelayListens)
	if err != nil {
		return nil, err
	}
	// An error must not hide the other findings, which may explain it. Examine reports it.
	if f, err := setup.CheckSequence(ctx, db, schema); err == nil {
		found = append(found, f)
	}
	found = slices.DeleteFunc(append(found, ofStatus...), func(f setup.Finding) bool { return f.Level == setup.OK })
	SortWorstFirst(found)
	putNotificationFaultFirst(status.Tuning, found)
	return &Status{status, ForOutbox(name, schema, found)}, nil
}

// SortWorstFirst sorts findings by their level.
func SortWorstFirst(findings []setup.Finding) {
	slices.SortStableFunc(findings, func(a, b setup.Finding) int { return setup.CompareWorstFirst(a.Level, b.Level) })
}

// readSetup checks the set-up of the database, both for the current role and for the roles of the given relays.
func readSetup(ctx context.Context, db sql.Database, schema string, relays []admin.ConnectedRelay, relaysListen bool) ([]setup.Finding, error) {
	found, err := setup.Check(ctx, db, schema, relaysListen)
	found = slices.DeleteFunc(found, func(f setup.Finding) bool { return f.MattersOnlyToRelays })
	if err != nil || len(relays) == 0 {
		return found, err
	}
	var roles []string
	for _, r := range relays {
		roles = append(roles, r.Role)
	}
	ofRelays, err := setup.Check(ctx, db, schema, relaysListen, roles...)
	return append(found, slices.DeleteFunc(ofRelays, func(f setup.Finding) bool { return slices.Contains(found, f) })...), err
}

// checkEvents checks the events and the relays.
func (c *checker) checkEvents(ctx context.Context, _ string) error {
	_, found, err := readAndJudge(ctx, c.conn, c.opts.Schema)
	c.findings = append(c.findings, found...)
	return err
}

// readAndJudge returns the status of an outbox, and the findings about its events, consumers and relays.
func readAndJudge(ctx context.Context, db sql.Database, schema string) (*admin.Status, []setup.Finding, error) {
	o := admin.New(db, schema)
	status, err := admin.ReadStatus(ctx, db, schema)
	if err != nil {
		return nil, nil, err
	}
	var failures []admin.FailureGroup
	if status.Events[event.Failed]+status.Events[event.Dead]+status.RejectedEvents > 0 || lateness(status) > 0 {
		const maxGroups = 100
		failures, err = o.Failures(ctx, maxGroups)
	}
	return status, slices.Concat(judgeEvents(status, failures), judgeConsumers(status), judgeRelays(status)), err
}

// lateness returns how long ago the oldest event should have been sent, or 0 if that is less than maxLateness.
func lateness(s *admin.Status) time.Duration {
	if age := s.OldestPendingAgeSeconds; age != nil && event.ToDuration(*age) > maxLateness {
		return event.ToDuration(*age)
	}
	return 0
}

// judgeEvents returns a finding for each kind of events that are not sent. It takes the causes from failures, which may be empty.
func judgeEvents(s *admin.Status, failures []admin.FailureGroup) (f findings) {
	// explain adds the most frequent cause of failures with this status to the last finding.
	explain := func(status event.Status) {
		if i := slices.IndexFunc(failures, func(g admin.FailureGroup) bool { return g.Status == status }); i >= 0 {
			last, g := &f[len(f)-1], &failures[i]
			last.Cause = fmt.Sprintf("%s (%s, the oldest inserted %s ago)", g.Cause, count(int64(g.Events), "event"),
				admin.FormatDuration(event.ToDuration(g.Example.Age)))
			last.Remedy.Text = g.Remedy
			if g.NeedsCorrection {
				last.Remedy.Command = g.CorrectCommand
			}
			if slices.ContainsFunc(failures[i+1:], func(g admin.FailureGroup) bool { return g.Status == status }) {
				last.Cause += "; the rest have other causes"
			}
		}
	}
	if n := s.Events[event.Dead]; n > 0 {
		f.fail(DeadCheck, count(n, "event")+" will not be tried again (DEAD)", setup.Remedy{Command: "outbox-relay redeliver --status DEAD --reason WHY"})
		explain(event.Dead)
	}
	if n := s.Events[event.Failed]; n > 0 {
		f.fail(FailedCheck, count(n, "event")+" could not be sent (FAILED)", setup.Remedy{Command: "outbox-relay redeliver --status FAILED --reason WHY"})
		explain(event.Failed)
	}
	if late := lateness(s); late > 0 {
		f.fail(LateCheck, "the oldest waiting event should have been sent "+admin.FormatDuration(late)+" ago", setup.Remedy{
			Text:    "see what the oldest events wait for",
			Command: "outbox-relay list --status PENDING --status PUBLISHING --status FAILED --oldest-first",
		})
		if s.RejectedEvents == 0 {
			explain(event.Pending)
		}
	}
	if s.RejectedEvents > 0 {
		f.warn(RejectedCheck, "RabbitMQ has not accepted "+count(s.RejectedEvents, "event")+" yet",
			setup.Remedy{Command: "outbox-relay redeliver --status PENDING --outcome nacked --reason WHY"})
		explain(event.Pending)
	}
	if n := s.KeysHeldByDead + s.KeysHeldByFailed; n > 0 {
		f.warn(KeysCheck, "later events wait for a FAILED or DEAD one in "+count(n, "ordering key"),
			setup.Remedy{Text: "they follow when that one is sent or discarded; to see the keys", Command: "outbox-relay list --held"})
	}
	for _, pause := range s.Pauses {
		f.warn(PauseCheck, pause.Describe(), setup.Remedy{Text: "to end the pause", Command: pause.ResumeCommand()})
	}
	if s.NeverDue > 0 {
		f.warn("events never due", "no relay sends "+count(s.NeverDue, "PENDING event")+" with infinity as available_at",
			advise("redeliver such an event to send it; a producer may also keep it on purpose, to cancel or send it later"))
	}
	if len(f) == 0 {
		f.ok("events", "none is DEAD, FAILED, paused, or late by more than %s", maxLateness)
	}
	return f
}

// JudgeConnections returns a finding for each connection of a running relay that does not work. Each argument is the relay's problem with
// that connection, or empty.
func JudgeConnections(database, broker, listener string) []setup.Finding {
	return slices.DeleteFunc([]setup.Finding{
		{Check: DatabaseCheck, Level: setup.Failure, Text: "the relay can't use PostgreSQL, so no events are sent", Cause: database},
		{
			Check: BrokerCheck, Level: setup.Failure, Text: "RabbitMQ takes no events", Cause: broker,
			Remedy: advise("events wait in the table, and are sent when RabbitMQ is back"),
		},
		{Check: ListenerCheck, Level: setup.Warning, Text: "the relay gets no notifications", Cause: listener},
	}, func(f setup.Finding) bool { return f.Cause == "" })
}

// count returns "1 event" or "2 events".
func count(n int64, noun string) string { return english.Plural(int(n), noun, "") }
