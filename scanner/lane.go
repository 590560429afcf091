package scanner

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
