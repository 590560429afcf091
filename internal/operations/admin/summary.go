package admin

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// MaxLateness is how late an event may be before this counts as a problem. deploy/chart/alerts.yml has the same limit.
const MaxLateness = time.Minute

// State is the kind of an outbox's worst problem.
type State string

// The states of an outbox.
const (
	Failing   State = "failing" // can't be read, or has an outage or a wrong set-up
	Late      State = "late"    // an event is late by more than MaxLateness
	HasDead   State = "dead"
	HasFailed State = "failed"
	Warning   State = "warning" // such as a pause
	OK        State = "ok"
)

// rank returns a number that is higher for worse states.
func (s State) rank() int {
	return slices.Index([]State{OK, Warning, HasFailed, HasDead, Late, Failing}, s)
}

// Summary is a line in a list of outboxes.
type Summary struct {
	Name    string  `json:"name"`
	Schema  string  `json:"schema"`
	State   State   `json:"state"`
	Problem string  `json:"problem"` // describes the worst problem; empty if State is OK
	Counts  *Counts `json:"counts"`  // null if the outbox was not read
}

// Counts are the most important numbers of a [Status].
type Counts struct {
	Pending                 int64    `json:"pending"`
	Failed                  int64    `json:"failed"`
	Dead                    int64    `json:"dead"`
	OldestPendingAgeSeconds *float64 `json:"oldest_pending_age_seconds"`
}

// NewSummary returns a Summary with the state OK and no counts.
func NewSummary(name, schema string) Summary { return Summary{Name: name, Schema: schema, State: OK} }

// AddProblem records a problem if it is worse than the known one.
func (s *Summary) AddProblem(state State, text string) {
	if state.rank() > s.State.rank() {
		s.State, s.Problem = state, AddOutboxFlag(text, s.Name)
	}
}

// SetCounts copies the numbers from status, and adds the problem that they or the pauses show.
func (s *Summary) SetCounts(status *Status) {
	s.Counts = &Counts{status.Events[event.Pending], status.Events[event.Failed], status.Events[event.Dead], status.OldestPendingAgeSeconds}
	switch {
	case s.lateness() > 0:
		s.AddProblem(Late, "events are late")
	case s.Counts.Dead > 0:
		s.AddProblem(HasDead, "DEAD events wait for an operator")
	case s.Counts.Failed > 0:
		s.AddProblem(HasFailed, "FAILED events wait for a retry")
	case len(status.Pauses) > 0:
		s.AddProblem(Warning, DescribeScope(status.Pauses[0].EventType)+" is paused")
	}
}

// lateness returns by how much the oldest event exceeds MaxLateness, or 0.
func (s *Summary) lateness() time.Duration {
	if s.Counts == nil || s.Counts.OldestPendingAgeSeconds == nil {
		return 0
	}
	return max(event.ToDuration(*s.Counts.OldestPendingAgeSeconds)-MaxLateness, 0)
}

// CompareWorstFirst orders summaries by state, then by the size of the problem or the backlog, and then by name.
func CompareWorstFirst(a, b Summary) int {
	countsA, countsB := cmp.Or(a.Counts, &Counts{}), cmp.Or(b.Counts, &Counts{})
	return cmp.Or(cmp.Compare(b.State.rank(), a.State.rank()), cmp.Compare(b.lateness(), a.lateness()),
		cmp.Compare(countsB.Dead, countsA.Dead), cmp.Compare(countsB.Failed, countsA.Failed), cmp.Compare(countsB.Pending, countsA.Pending),
		strings.Compare(a.Name, b.Name))
}

var (
	// suggestedCommand matches the start of a command that works on an outbox, with the flag --outbox if it has one. It also matches text in
	// double quotes, so that AddOutboxFlag can skip it.
	suggestedCommand = regexp.MustCompile(`"([^"\\\n]|\\.)*"|` +
		`\boutbox-relay (migrate|status|doctor|list|show|redeliver|discard|pause|resume|prune)\b( --outbox(=('[^'\n]*'|\\')+)?)?`)
	// plainOutboxName matches names that need no quotes in a shell, and do not look like a flag.
	plainOutboxName = regexp.MustCompile(`^\w[\w.-]*$`)
)

// AddOutboxFlag adds --outbox NAME to each command that text suggests. If name is empty, it returns text unchanged. It skips
// commands that have the flag, and text in double quotes, such as the reason for a pause. Do not pass it unquoted data of events.
func AddOutboxFlag(text, name string) string {
	if name == "" {
		return text
	}
	flag := " --outbox " + name
	if !plainOutboxName.MatchString(name) {
		flag = " --outbox='" + strings.ReplaceAll(name, "'", `'\''`) + "'"
	}
	return suggestedCommand.ReplaceAllStringFunc(text, func(match string) string {
		if strings.HasPrefix(match, `"`) || strings.Contains(match, " --outbox") {
			return match
		}
		return match + flag
	})
}
