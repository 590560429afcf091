package dispatcher

import (
	"cmp"
	"maps"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// trialInterval is the time between two trials of events that RabbitMQ rejects. Each trial repeats a message in the queues that work.
const trialInterval = time.Second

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

// gate is the state of a type whose events wait. Claims go through them in the order of their sequence numbers, and then begin again. So
// one event that is always rejected does not get all trials.
type gate struct {
	next     int64 // sequence number at which the next claim searches; 0 if no event waits
	nextPass int64 // lowest sequence number of the events that wait below next; 0 if there is none
	inFlight int   // number of its events

	admitted    int       // number of events that may be claimed now; not for a resume, which admits all
	nextTrialAt time.Time // when one is admitted, if none is in flight
	isSilent    bool      // whether a confirm has timed out, so that new events have to wait here, too
}

// setPauses records the pauses that a claim has seen, and logs those that have begun or ended.
func (t *term) setPauses(types []string) {
	pauses := setOf(types)
	for eventType := range pauses {
		if !t.gates.pauses[eventType] {
			t.opts.Logger.Warn("events are paused until somebody runs outbox-relay resume", "event_type", cmp.Or(eventType, "all"))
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

// add records that an event waits in the table.
func (gs *gates) add(id gateID, sequence int64) {
	switch g := gs.get(id); {
	case g.next == 0:
		g.next = sequence
	case sequence < g.next:
		g.nextPass = min(cmp.Or(g.nextPass, sequence), sequence)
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
	wasAdmitted := f.WaitedFor == scanner.ForDestination
	if !wasAdmitted && !f.outcome.TimedOut {
		return
	}
	g := gs.get(gateID{scanner.ForDestination, f.Type})
	switch f.outcome.Verdict {
	case event.Unsent, event.Unknown:
		g.admitted, g.isSilent = 0, g.isSilent || f.outcome.TimedOut
	case event.Nacked:
		g.admitted, g.isSilent = 0, false
	default: // if the queue or the exchange was deleted, there is nothing to wait for either
		g.admitted, g.isSilent = g.admitted+2, false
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
			g.admitted, g.nextTrialAt = max(g.admitted, 1), now.Add(trialInterval)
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
			g.next, g.admitted = max(g.next, sequence+1), g.admitted-1
		}
	}
	for i := range claim.Events {
		pass(gateID{claim.Events[i].WaitedFor, claim.Events[i].Type}, claim.Events[i].Sequence)
	}
	for _, e := range claim.Skipped {
		pass(gateID{e.WaitsFor, e.Type}, e.Sequence)
	}
	for _, r := range search {
		if id := (gateID{r.Cause, r.Type}); found[id] < r.Count && !claim.MoreWaiting {
			g := gs.byID[id]
			g.next, g.nextPass = g.nextPass, 0
		}
	}
}
