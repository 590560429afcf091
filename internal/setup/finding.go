package setup

import (
	"slices"
	"strings"
)

// Level is the severity of a finding.
type Level string

// The levels of findings.
const (
	OK      Level = "ok"      // no problem
	Warning Level = "warning" // a minor or a possible problem
	Failure Level = "failure" // a problem that stops or delays events, or will soon
)

// CompareWorstFirst orders failures before warnings, and these before OK.
func CompareWorstFirst(a, b Level) int {
	order := []Level{Failure, Warning, OK}
	return slices.Index(order, a) - slices.Index(order, b)
}

// Finding is the result of a check.
type Finding struct {
	Outbox string `json:"outbox,omitempty"` // set by the caller if there are many outboxes

	Check  string `json:"check"` // the name of the check, such as "dead rows"
	Level  Level  `json:"level"`
	Text   string `json:"text"`            // what was found
	Cause  string `json:"cause,omitempty"` // the error that explains it, if there is one
	Remedy Remedy `json:"remedy,omitzero"`

	StopsAllEvents      bool `json:"-"` // whether no event can be sent until the problem is solved
	IsOutage            bool `json:"-"` // whether this is a temporary outage, which relays log anyway, because their statements fail
	MattersOnlyToRelays bool `json:"-"` // whether the finding matters only if a relay uses the checked database role
}

// Remedy says what to do about a problem. It has a statement or a command only if that can be run as it is.
type Remedy struct {
	Text      string `json:"text,omitempty"`      // what to do; or when to run the statement or the command
	Statement string `json:"statement,omitempty"` // SQL for the owner of the schema, unless Text names another role
	Command   string `json:"command,omitempty"`   // a shell command for an operator
}

// String returns the remedy in one line.
func (r Remedy) String() string { return join(": ", r.Text, r.Statement, r.Command) }

// Describe returns the name of the check, the text and the cause in one line.
func (f *Finding) Describe() string { return join(": ", f.Check, f.Text, f.Cause) }

// String is like Describe, but adds the remedy.
func (f *Finding) String() string { return join("; to fix it: ", f.Describe(), f.Remedy.String()) }

// join joins the parts that are not empty.
func join(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), separator)
}

// warn turns f into a Warning.
func (f *Finding) warn(text string, remedy Remedy) { f.Level, f.Text, f.Remedy = Warning, text, remedy }

// fail turns f into a Failure that stops all events.
func (f *Finding) fail(text string, remedy Remedy) {
	f.Level, f.Text, f.Remedy, f.StopsAllEvents = Failure, text, remedy, true
}
