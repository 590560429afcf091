package dispatcher

import (
	"cmp"
	"maps"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	// trialInterval is the time between two trials of events that RabbitMQ rejects. Each trial repeats a message in the queues that work.
	trialInterval = time.Second
	// With maxGates gates, marks create no further one. The events of other types then wait in the table until a scan gives their type a turn.
	maxGates = 1000
	// maxScannedGates is the same limit for scans. It leaves room for the types of one scan.
	maxScannedGates = 2 * maxGates
)

// gates lets events that wait in the table go on, separately for each event type (docs/design.md, "Gates").
type gates struct {
	byID   map[gateID]*gate
	pauses map[string]bool // the paused event types; "" means the whole outbox
}

// gateID names the events that wait together.
type gateID struct {
	cause     scanner.WaitsFor // ForDestination or ForResume
	eventType string
}

// gate is the state of a type whose events wait. In a pass, claims go through these events in the order of their sequence numbers, so that one
// that is always rejected does not get all trials. A pass leaves out events that were inserted after it began. Otherwise it would never end
// while more than one event a second is rejected, and the events that it has passed would get no other trial.
type gate struct {
	next     int64 // sequence number at which the next claim searches; 0 if no event waits
	passEnd  int64 // highest sequence number that belongs to this pass; 0 before its first claim
	nextPass int64 // lowest sequence number of the events that wait below next; 0 if there is none
	inFlight int   // number of events from this gate that are in flight

	hasEndedPass bool // whether a whole pass is over

	admitted    int       // number of events that may be claimed now; not for a resume, which admits all
	nextTrialAt time.Time // when one is admitted, if none is in flight
	isSilent    bool      // whether a confirm has timed out, so that new events have to wait here, too
}

// setPauses records the pauses that a claim has seen, and logs those that have begun or ended.
func (t *term) setPauses(types []string) {
	pauses := setOf(types)
	for eventType := range pauses {
		if !t.gates.pauses[eventType] {
			t.opts.Logger.Warn("events are paused until somebody runs outbox-relay resume", "event_type", cmp.Or(eventType, "all"),
				"see", t.opts.Suggest("outbox-relay status"))
		}
	}
	for eventType := range t.gates.pauses {
		if !pauses[eventType] {
			t.opts.Logger.Info("events are no longer paused", "event_type", cmp.Or(eventType, "all"))
		}
	}
	t.gates.pauses = pauses
}

func (gs *gates) hasPauses(types []string) bool { return maps.Equal(gs.pauses, setOf(types)) }

func (gs *gates) isPaused(eventType string) bool { return gs.pauses[eventType] }

func (gs *gates) isSilent(eventType string) bool {
	g := gs.byID[gateID{scanner.ForDestination, eventType}]
	return g != nil && g.isSilent
}

func setOf(names []string) map[string]bool {
	set := make(map[string]bool, len(names))
	for _, name := range names {
		set[name] = true
	}
	return set
}

// get returns a gate, and creates it if necessary.
func (gs *gates) get(id gateID) *gate {
	if gs.byID[id] == nil {
		gs.byID[id] = &gate{nextTrialAt: time.Now().Add(trialInterval)}
	}
	return gs.byID[id]
}

// hasRoomFor reports whether a gate exists or may be created.
func (gs *gates) hasRoomFor(id gateID) bool { return gs.byID[id] != nil || len(gs.byID) < maxGates }

// add records that an event waits in the table, unless there is no room for its gate.
func (gs *gates) add(id gateID, sequence int64) {
	if gs.hasRoomFor(id) {
		gs.get(id).add(sequence)
	}
}

func (g *gate) add(sequence int64) {
	switch {
	case g.next == 0:
		g.next = sequence
	case sequence < g.next:
		g.nextPass = min(cmp.Or(g.nextPass, sequence), sequence)
	}
}

// addScanned records the event types that a scan has found waiting for cause. If isPartial is true, there are too many types for one scan. They
// then take turns: those of this scan replace the gates that have had a whole pass.
func (gs *gates) addScanned(cause scanner.WaitsFor, types []scanner.Parked, isPartial bool) {
	if isPartial {
		maps.DeleteFunc(gs.byID, func(id gateID, g *gate) bool {
			return id.cause == cause && g.inFlight == 0 && (gs.isPaused(id.eventType) || g.hasEndedPass)
		})
	}
	for _, first := range types {
		if id := (gateID{cause, first.Name}); gs.byID[id] != nil || len(gs.byID) < maxScannedGates {
			gs.get(id).add(first.Sequence)
		}
	}
}

// count adds an event that comes from a gate to those in flight if sign is 1, and removes it if sign is -1.
func (gs *gates) count(f *flight, sign int) {
	if f.WaitedFor == scanner.ForDestination {
		gs.get(gateID{f.WaitedFor, f.Type}).inFlight += sign
	}
}

// recordOutcome opens or closes the gate of an event's type. Each event from the gate that RabbitMQ takes admits two more.
func (gs *gates) recordOutcome(f *flight) {
	id := gateID{scanner.ForDestination, f.Type}
	wasAdmitted := f.WaitedFor == scanner.ForDestination
	if !wasAdmitted && !f.outcome.TimedOut || !gs.hasRoomFor(id) {
		return
	}
	g := gs.get(id)
	switch f.outcome.Verdict {
	case event.Unsent, event.Unknown:
		g.admitted = 0
		g.isSilent = g.isSilent || f.outcome.TimedOut
	case event.Nacked:
		g.admitted = 0
		g.isSilent = false
	default: // if the queue or the exchange was deleted, there is nothing to wait for either
		g.admitted += 2
		g.isSilent = false
	}
}

// search returns a search for at most limit admitted events, or nil. It also admits the trials that are due, and removes empty gates.
func (gs *gates) search(now time.Time, limit int) scanner.Search {
	var search scanner.GateSearch
	for id, g := range gs.byID {
		if g.next == 0 && g.inFlight == 0 {
			delete(gs.byID, id)
		}
		if g.next == 0 || limit <= 0 || gs.isPaused(id.eventType) {
			continue
		}
		if id.cause == scanner.ForResume {
			g.admitted = limit
		} else if g.inFlight == 0 && !now.Before(g.nextTrialAt) {
			g.admitted = max(g.admitted, 1)
			g.nextTrialAt = now.Add(trialInterval)
		}
		if count := min(g.admitted, limit); count > 0 {
			search = append(search, scanner.GateRange{Cause: id.cause, Type: id.eventType, Start: g.next, Count: count})
			limit -= count
		}
	}
	if search == nil {
		return nil
	}
	return search
}

// searched records the result of a search.
func (gs *gates) searched(search scanner.GateSearch, claim *scanner.Claim) {
	found := map[gateID]int{}
	pass := func(id gateID, sequence int64) {
		if g := gs.byID[id]; g != nil {
			found[id]++
			g.next = max(g.next, sequence+1)
			g.admitted--
		}
	}
	for i := range claim.Events {
		pass(gateID{claim.Events[i].WaitedFor, claim.Events[i].Type}, claim.Events[i].Sequence)
	}
	for _, e := range claim.Skipped {
		pass(gateID{e.WaitsFor, e.Type}, e.Sequence)
	}
	for _, r := range search {
		id := gateID{r.Cause, r.Type}
		g := gs.byID[id]
		g.passEnd = cmp.Or(g.passEnd, claim.LastSequence)
		switch {
		case found[id] < r.Count && !claim.MoreWaiting: // no event waits from next on
			g.beginPass(g.nextPass)
		case g.next > g.passEnd:
			g.beginPass(cmp.Or(g.nextPass, g.next))
		}
	}
}

// beginPass ends a pass, and begins the next one at a sequence number; 0 means that no event waits.
func (g *gate) beginPass(start int64) {
	g.hasEndedPass = true
	g.next = start
	g.passEnd = 0
	g.nextPass = 0
}
