package web

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// Problem is a problem that the overview shows, with advice for the operator.
type Problem struct {
	Text           string // what is wrong
	Remedy         string // what to do about it
	IsSevere       bool   // whether the overview shows the problem in red, and before those that are not severe
	IsBrokerOutage bool   // whether the relay can't use RabbitMQ

	Link     string // URL of the view that shows more, relative to the overview; may be empty
	LinkText string
}

// outageTimeout is the shorter timeout of the overview while the relay can't use PostgreSQL.
const outageTimeout = 2 * time.Second

// overviewData is the data of the overview template.
type overviewData struct {
	Problems           []Problem // the severe ones first; empty if all is well
	BrokerDisconnected bool
	Status             *admin.Status // nil if the database can't be read
	Statuses           []statusCount
	Chart              *chart // nil if no event was published in the last hour
}

// statusCount is the number of events with a status.
type statusCount struct {
	Status      event.Status
	Count       int64
	IsEstimated bool   // whether Count is an estimate
	Meaning     string // explains the status
}

// meanings explains each status.
var meanings = map[event.Status]string{
	event.Pending:    "waiting to be published",
	event.Publishing: "claimed by a relay",
	event.Published:  "confirmed by RabbitMQ",
	event.Failed:     "the relay will try again",
	event.Dead:       "will not be tried again until an operator redelivers it",
	event.Discarded:  "will not be sent: discarded or cancelled",
}

// overview returns the data for the overview. Requests that arrive at the same time share one result. So they use only one of the page's
// two database connections, even if many browsers show the overview, and the other one is free for other views.
func (s *server) overview(r *http.Request) (any, error) {
	data, _, _ := s.overviewReads.Do(s.name, func() (any, error) { return s.readOverview(context.WithoutCancel(r.Context())), nil })
	return data, nil
}

// readOverview reads the data of the overview. If the database can't be read, the data contains only problems with connections.
func (s *server) readOverview(ctx context.Context) *overviewData {
	data := overviewData{Problems: s.opts.FindConnectionProblems(s.name)}
	data.BrokerDisconnected = slices.ContainsFunc(data.Problems, func(p Problem) bool { return p.IsBrokerOutage })
	databaseIsDown := slices.ContainsFunc(data.Problems, func(p Problem) bool { return p.IsSevere && !p.IsBrokerOutage })
	timeout := s.opts.ReadTimeout / 3
	if databaseIsDown {
		timeout = outageTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	status, err := s.readStatus(ctx)
	var findings []setup.Finding
	if err == nil {
		findings, err = doctor.FindProblems(ctx, s.opts.DB, s.opts.Schema, status.Relays)
	}
	var causes map[event.Status]string
	if err == nil {
		causes, err = s.mainCauses(ctx, status)
	}
	if err != nil {
		remedy := err.Error()
		if ctx.Err() != nil {
			remedy = timeoutMessage
		}
		if !databaseIsDown { // otherwise FindConnectionProblems has reported it already
			data.Problems = append(data.Problems, Problem{Text: "The outbox can't be read", Remedy: remedy, IsSevere: true})
		}
		return &data
	}
	data.Status = status
	for _, st := range event.Statuses {
		data.Statuses = append(data.Statuses, statusCount{st, status.Events[st], status.IsEstimated(st), meanings[st]})
	}
	data.Chart = newChart(status.Relays, time.Now())
	data.Problems = append(data.Problems, setupProblems(findings, data.Problems)...)
	data.Problems = append(data.Problems, eventProblems(status, causes)...)
	data.Problems = append(data.Problems, relayProblems(status)...)
	slices.SortStableFunc(data.Problems, func(a, b Problem) int {
		switch {
		case a.IsSevere == b.IsSevere:
			return 0
		case a.IsSevere:
			return -1
		}
		return 1
	})
	return &data
}

// readStatus reads the status of the outbox. If it is one of many, readStatus does not wait for a lock, because the open overviews of two
// locked outboxes would occupy both connections that the page has for the whole database.
func (s *server) readStatus(ctx context.Context) (*admin.Status, error) {
	if s.opts.Outboxes != nil {
		if err := admin.CheckNotLocked(ctx, s.opts.DB, s.opts.Schema); err != nil {
			return nil, err
		}
	}
	return admin.ReadStatus(ctx, s.opts.DB, s.opts.Schema)
}

// setupProblems converts findings about the set-up of the database to problems. It omits problems that known already contains.
func setupProblems(findings []setup.Finding, known []Problem) (problems []Problem) {
	for _, f := range findings {
		if slices.ContainsFunc(known, func(p Problem) bool { return strings.Contains(p.Text+p.Remedy, f.Text) }) {
			continue
		}
		problem := Problem{Text: "Database: " + f.Check + ": " + f.Text, IsSevere: f.Level == setup.Failure}
		if f.Remedy != "" {
			problem.Remedy = "To fix it: " + f.Remedy
		}
		problems = append(problems, problem)
	}
	return problems
}

// mainCauses returns the most frequent cause of failures for each status, and what to do about it. If no event has failed and none is late,
// it returns an empty map at once.
func (s *server) mainCauses(ctx context.Context, status *admin.Status) (map[event.Status]string, error) {
	causes := map[event.Status]string{}
	if status.Events[event.Failed]+status.Events[event.Dead] == 0 && !isLate(status) {
		return causes, nil
	}
	groups, err := s.outbox.Failures(ctx, maxCauses)
	for _, g := range groups {
		if causes[g.Status] == "" {
			causes[g.Status] = g.Cause + ". " + g.Remedy
		}
	}
	return causes, err
}

// isLate reports whether the oldest event that should have been sent is late by more than admin.MaxLateness.
func isLate(status *admin.Status) bool {
	return status.OldestPendingAgeSeconds != nil && event.ToDuration(*status.OldestPendingAgeSeconds) > admin.MaxLateness
}

// eventProblems returns a problem for each kind of events that are not sent: DEAD, FAILED, late, paused, or held by an ordering key. causes
// contains the most frequent cause of failures for each status, and what to do about it.
func eventProblems(status *admin.Status, causes map[event.Status]string) (problems []Problem) {
	add := func(p Problem) { problems = append(problems, p) }
	failed, dead := status.Events[event.Failed], status.Events[event.Dead]
	if dead > 0 {
		add(Problem{
			Text: countEvents(dead) + " will not be tried again (DEAD)", Remedy: causes[event.Dead], IsSevere: true,
			Link: "failures", LinkText: "See the causes",
		})
	}
	if failed > 0 {
		add(Problem{
			Text: countEvents(failed) + " could not be sent (FAILED)", Remedy: causes[event.Failed], IsSevere: true,
			Link: "failures", LinkText: "See the causes",
		})
	}
	if isLate(status) {
		add(Problem{
			Text:   "Events are late: the oldest should have been sent " + formatAge(status.OldestPendingAgeSeconds) + " ago",
			Remedy: cmp.Or(causes[event.Pending], "Open the oldest one to see what it waits for."), IsSevere: true,
			Link: "events?order=oldest&status=PENDING&status=PUBLISHING&status=FAILED", LinkText: "See the oldest events",
		})
	}
	for _, pause := range status.Pauses {
		add(Problem{
			Text: "An operator has paused " + admin.DescribeScope(pause.EventType), Remedy: formatAge(&pause.Age) + " ago: " + pause.Reason,
			Link: "pauses", LinkText: "See the pauses",
		})
	}
	if held := status.KeysHeldByDead; held > 0 {
		add(Problem{
			Text:   count(held, "ordering key waits", "ordering keys wait") + " for a DEAD event",
			Remedy: "Later events with the same key are not sent until somebody redelivers or discards it.", IsSevere: true,
			Link: "held", LinkText: "See the keys",
		})
	}
	return problems
}

// relayProblems returns the problems of the owner, and those that the relays have reported.
func relayProblems(status *admin.Status) (problems []Problem) {
	if text, remedy := status.OwnerProblem(); text != "" {
		problems = append(problems, Problem{Text: "Relays: " + text, Remedy: "To fix it: " + remedy})
	}
	for _, relay := range status.Relays {
		if relay.Report != nil && relay.Report.NotificationsFail {
			problems = append(problems, Problem{
				Text: "No notifications reach relay " + relay.Name, Remedy: "Events wait for the scan. To find out why: outbox-relay doctor",
			})
		}
	}
	return problems
}
