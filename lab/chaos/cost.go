package main

import (
	"slices"
)

// window is the maximum number of events of an outbox that a relay has in flight.
const window = 4 * batchSize

// cost is what a fault may cost beside a delay.
type cost struct {
	windows       int  // how often the events in flight may be published again, in each outbox
	failsAttempts bool // whether events may need another attempt
}

var (
	onlyDelay = cost{}
	oneWindow = cost{windows: 1} // also the cost of each takeover, in addition to that of the fault that has caused it
	// lostMarks is for a crash of PostgreSQL, which loses the marks of the last moments. They may be those of a large transaction.
	lostMarks = cost{windows: 5}
)

func (c cost) plus(other cost) cost {
	return cost{windows: c.windows + other.windows, failsAttempts: c.failsAttempts || other.failsAttempts}
}

// overlaps reports whether the episode may have hit an event between its commit and its last delivery. A relay may notice a fault only after
// its end, when a timeout is over.
func (ep *episode) overlaps(e *entry) bool {
	return !ep.from.After(e.last) && !ep.to.Add(3*lease).Before(e.sent)
}

// isExplained reports whether there was a fault that can make attempts of the event fail.
func (w *harness) isExplained(e *entry) bool {
	return slices.ContainsFunc(w.episodes, func(ep episode) bool { return ep.cost.failsAttempts && ep.overlaps(e) })
}

// checkRepeats checks that relays have published no more events again than were in flight during faults and takeovers. Each repeat is charged
// to the earliest of these that can explain it.
func (w *harness) checkRepeats(takeovers []takeover) {
	type account struct {
		cause  int
		outbox *outbox
	}
	causes := slices.Clone(w.episodes)
	for _, t := range takeovers {
		if t.previous != noOwner {
			causes = append(causes, episode{cost: oneWindow, outbox: t.outbox.name, from: t.at.Add(-lease), to: t.at})
		}
	}
	charged := map[account]int{}
	slices.SortFunc(causes, func(a, b episode) int { return a.to.Compare(b.to) })
	for n := range w.ledger.events {
		e := &w.ledger.events[n]
		left := e.repeats
		for i := 0; i < len(causes) && left > 0; i++ {
			if cause, a := &causes[i], (account{i, e.outbox}); cause.overlaps(e) && (cause.outbox == "" || cause.outbox == e.outbox.name) {
				part := min(left, cause.cost.windows*window-charged[a])
				charged[a], left = charged[a]+part, left-part
			}
		}
		if left > 0 {
			w.addFinding("REPEATED: number %d, and no fault or takeover explains it; %s", n, e.describe())
		}
	}
}
