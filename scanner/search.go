package scanner

import (
	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/sql"
)

// WaitsFor is a value of the column waits_for, which says where an event waits.
type WaitsFor string

// The places where events wait. The migration describes them.
const (
	ForRelay       WaitsFor = "relay"
	ForTime        WaitsFor = "time"
	ForSchedule    WaitsFor = "schedule"
	ForCapacity    WaitsFor = "capacity"
	ForDestination WaitsFor = "destination"
	ForResume      WaitsFor = "resume"
	ForKey         WaitsFor = "key"
	ForOperator    WaitsFor = "operator"
	ForNothing     WaitsFor = "nothing"
)

// Lanes are the places whose events are claimed in the order of their available_at. Each is searched separately, so that a crowd in one
// does not delay the others.
var Lanes = [...]WaitsFor{ForTime, ForSchedule, ForCapacity}

// Search says which waiting events a claim takes beside the new ones (sql/fragment/search.sql).
type Search interface {
	// statement adds the search's arguments to args, and returns the claim statement that contains this search.
	statement(all *sql.Statements, f *Frontier, args namedArgs) string
}

// LaneSearch finds the first Count due events of one of the Lanes.
type LaneSearch struct {
	Lane  WaitsFor
	Count int
}

func (s LaneSearch) statement(all *sql.Statements, f *Frontier, args namedArgs) string {
	start := f.lanes[s.Lane]
	args["lane"] = string(s.Lane)
	args["lane_time"] = start.searchTime()
	args["lane_sequence"] = start.sequence
	args["count"] = s.Count
	return all.Claim["lane"]
}

// GateSearch finds events that wait for a destination or a resume.
type GateSearch []GateRange

// GateRange selects the first Count events of a type that wait for the same cause, from the sequence number Start on.
type GateRange struct {
	Cause WaitsFor // ForDestination or ForResume
	Type  string
	Start int64
	Count int
}

func (s GateSearch) statement(all *sql.Statements, _ *Frontier, args namedArgs) string {
	args["causes"] = column(s, func(r GateRange) string { return string(r.Cause) })
	args["types"] = column(s, func(r GateRange) string { return r.Type })
	args["starts"] = column(s, func(r GateRange) int64 { return r.Start })
	args["counts"] = column(s, func(r GateRange) int { return r.Count })
	return all.Claim["gates"]
}

// KeySearch finds the first Count held events of each ordering key. It stops at an event that waits for something else.
type KeySearch struct {
	Keys   []string
	Starts []int64 // for each key: a sequence number below which none of its events waits, or 0
	Count  int
}

func (s KeySearch) statement(all *sql.Statements, _ *Frontier, args namedArgs) string {
	args["keys"], args["starts"], args["count"] = s.Keys, s.Starts, s.Count
	return all.Claim["keys"]
}

// IDSearch finds events that an earlier claim of this term has skipped. A claim with this search takes no new events.
type IDSearch []uuid.UUID

func (s IDSearch) statement(all *sql.Statements, _ *Frontier, args namedArgs) string {
	args["ids"], args["skipped_ids"] = column(s, pgUUID), column(nil, pgUUID)
	return all.Claim["ids"]
}
