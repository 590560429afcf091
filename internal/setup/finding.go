package setup

// Level is the severity of a finding.
type Level string

// The levels of findings.
const (
	OK      Level = "ok"      // no problem
	Warning Level = "warning" // a minor or a possible problem
	Failure Level = "failure" // a problem that stops or delays events, or will soon
)

// Finding is the result of a check.
type Finding struct {
	Outbox string `json:"outbox,omitempty"` // set by the caller if there are many outboxes

	Check  string `json:"check"` // the name of the check, such as "dead rows"
	Level  Level  `json:"level"`
	Text   string `json:"text"`         // what was found
	Remedy string `json:"do,omitempty"` // what to do about the problem

	StopsAllEvents      bool `json:"-"` // whether no event can be sent until the problem is solved
	IsOutage            bool `json:"-"` // whether this is a temporary outage, which relays log anyway, because their statements fail
	MattersOnlyToRelays bool `json:"-"` // whether the finding matters only if a relay uses the checked database role
}

// String returns the name of the check, the text and the remedy in one line.
func (f *Finding) String() string {
	text := f.Check + ": " + f.Text
	if f.Remedy != "" {
		text += "; to fix it: " + f.Remedy
	}
	return text
}

// warn turns f into a Warning.
func (f *Finding) warn(text, remedy string) { f.Level, f.Text, f.Remedy = Warning, text, remedy }

// fail turns f into a Failure that stops all events.
func (f *Finding) fail(text, remedy string) {
	f.Level, f.Text, f.Remedy, f.StopsAllEvents = Failure, text, remedy, true
}
