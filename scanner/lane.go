package scanner

import (
	"slices"
	"time"
)

// Lane is a group of due events that are claimed in the order of their available_at. Each value of the column waits_for in the index of due
// events has its own, so that a crowd in one lane does not delay the events of another.
type Lane int

// The lanes.
const (
	ClaimLane       Lane = iota // events that were released, handed back or taken over
	TimeLane                    // retries, small redeliveries, and events that were due a moment after their insert
	ScheduleLane                // scheduled events
	DestinationLane             // events whose exchange or queue did not accept messages
	CapacityLane                // bulk events, large redeliveries, and events whose pause has ended
)

// laneNames contains the value of waits_for for each Lane.
var laneNames = [...]string{ClaimLane: "claim", TimeLane: "time", ScheduleLane: "schedule", DestinationLane: "destination", CapacityLane: "capacity"}

// laneHead describes the first events of a lane, as claim_new.sql returns them.
type laneHead struct {
	Lane      string     `json:"lane"`
	Time      time.Time  `json:"time"`
	Sequence  int64      `json:"sequence"`
	NextDueAt *time.Time `json:"next_due_at"`
}

func (h *laneHead) lane() Lane { return Lane(slices.Index(laneNames[:], h.Lane)) }

// firstPositions returns the position of the first event in each lane.
func firstPositions(heads []laneHead) (first lanePositions) {
	for _, head := range heads {
		first[head.lane()] = timePosition{head.Time, head.Sequence}
	}
	return first
}
