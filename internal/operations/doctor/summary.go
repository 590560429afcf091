package doctor

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// Summary is a line in a list of outboxes.
type Summary struct {
	Name    string      `json:"name"`
	Schema  string      `json:"schema"`
	State   setup.Level `json:"state"`   // level of the worst problem
	Problem string      `json:"problem"` // describes the worst problem; empty if State is OK
	Counts  *Counts     `json:"counts"`  // null if the outbox was not read
}

// Counts are the most important numbers of a status.
type Counts struct {
	Pending                 int64    `json:"pending"`
	Failed                  int64    `json:"failed"`
	Dead                    int64    `json:"dead"`
	OldestPendingAgeSeconds *float64 `json:"oldest_pending_age_seconds"`

	lateness time.Duration
}

// NewSummary returns the summary of an outbox. s is nil if the outbox was not read.
func NewSummary(name, schema string, s *admin.Status, findings []setup.Finding) Summary {
	summary := Summary{Name: name, Schema: schema, State: setup.OK}
	if s != nil {
		summary.Counts = &Counts{s.Events[event.Pending], s.Events[event.Failed], s.Events[event.Dead], s.OldestPendingAgeSeconds, lateness(s)}
	}
	for _, f := range findings {
		if setup.CompareWorstFirst(f.Level, summary.State) < 0 {
			summary.State, summary.Problem = f.Level, f.Describe()
		}
	}
	return summary
}

// Summarize returns a summary of each outbox of a running relay, the worst first.
func Summarize(readings []admin.Reading) []Summary {
	summaries := make([]Summary, len(readings))
	for i, r := range readings {
		found := JudgeConnections(r.DatabaseProblem, r.BrokerProblem, r.ListenerProblem)
		if r.Err != nil {
			found = append(found, FromError(DatabaseCheck, r.Err))
		} else if r.Status != nil {
			found = append(found, judgeEvents(r.Status, nil)...)
			found = append(found, judgeConsumers(r.Status)...)
			found = append(found, judgeReports(r.Status.Relays)...)
		}
		summaries[i] = NewSummary(r.Name, r.Schema, r.Status, found)
	}
	slices.SortFunc(summaries, CompareWorstFirst)
	return summaries
}

// CompareWorstFirst orders summaries by state, then by the size of the problem or the backlog, and then by name.
func CompareWorstFirst(a, b Summary) int {
	unread := &Counts{lateness: math.MaxInt64} // worse than any that was read
	x, y := cmp.Or(a.Counts, unread), cmp.Or(b.Counts, unread)
	return cmp.Or(setup.CompareWorstFirst(a.State, b.State), cmp.Compare(y.lateness, x.lateness), cmp.Compare(y.Dead, x.Dead),
		cmp.Compare(y.Failed, x.Failed), cmp.Compare(y.Pending, x.Pending), strings.Compare(a.Name, b.Name))
}
