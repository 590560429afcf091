package relay

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/sql"
)

// Health is the state of a relay's connections. Each text is "ok" or describes the problem. `outbox-relay run` serves it as /readyz.
type Health struct {
	// Ready is true if events can be relayed. That does not depend on the listener, because scans find all events, only later.
	Ready    bool   `json:"ready"`
	Database string `json:"database"`
	Broker   string `json:"broker"`
	Listener string `json:"listener"` // "off" if Config.Wake is "none"

	// NotReady contains the reason for each outbox that is not ready, by its name.
	NotReady map[string]string `json:"not_ready,omitempty"`
}

// OutboxState is the state of one outbox.
type OutboxState struct {
	Name   string
	Schema string // a pattern if the relay could not search for the schemas that match it
	Entry  int    // index of its Config
	Health Health
	// IsChecked is false until the relay has found an outbox that it may use. Until then, do not read the schema with the relay's role.
	IsChecked bool

	problem      error
	isStarting   bool
	scanInterval time.Duration
	table        *tableGauges
}

// Outboxes returns the last known state of each outbox, sorted by name, without asking a server. Before and after Run there are none.
func (r *Relay) Outboxes() (states []OutboxState) {
	for _, o := range r.sortedOutboxes() {
		if s := o.state(); !sql.IsPattern(s.Schema) || s.problem != nil {
			states = append(states, s)
		}
	}
	return states
}

// Health returns the last known state of the first outbox that is ready, or else of the first one, without asking a server. So the relay is
// ready once it has started all outboxes, and for as long as any of them works. It is also ready if no schema matches its pattern.
func (r *Relay) Health() Health {
	states := r.Outboxes()
	if all := r.sortedOutboxes(); len(all) == 0 {
		const reason = "the relay is not running"
		return Health{Database: reason, Broker: reason, Listener: reason}
	} else if len(states) == 0 {
		states = append(states, all[0].state())
	}
	h := states[max(slices.IndexFunc(states, func(s OutboxState) bool { return s.Health.Ready }), 0)].Health
	h.NotReady = map[string]string{}
	for _, s := range states {
		if s.problem != nil {
			h.NotReady[s.Name] = s.Health.Database
		} else if !s.Health.Ready {
			h.NotReady[s.Name] = s.Health.Broker
		}
		if s.isStarting && !r.wasReady.Load() {
			h.Ready = false
		}
	}
	r.wasReady.CompareAndSwap(false, h.Ready)
	return h
}

// state returns the current state of an outbox or a pattern.
func (o *outbox) state() OutboxState {
	e := o.entry
	s := OutboxState{Name: o.name, Schema: o.schema, Entry: e.index, Health: Health{Database: "ok", Broker: "ok", Listener: "ok"}}
	o.relay.locked(func() {
		s.IsChecked, s.problem, s.scanInterval, s.table = o.dispatcher != nil, o.problem, e.ScanInterval, o.table
		if s.IsChecked {
			s.problem = cmp.Or(o.dispatcher.DatabaseError(), s.problem)
		}
	})
	// The time is limited, so that a server that does not answer can't keep the whole relay from becoming ready.
	s.isStarting = errors.Is(s.problem, errNoAnswer) && time.Now().Before(o.staggeredStart)
	h := &s.Health
	if s.problem != nil {
		h.Database = s.problem.Error()
	}
	if !sql.IsPattern(o.schema) { // the search for schemas needs only the database
		h.Broker = cmp.Or(o.brokerProblem(), "ok")
	}
	if e.db.listener == nil {
		h.Listener = "off"
	} else if !sql.IsPattern(o.schema) && !e.db.listener.Connected() {
		h.Listener = "not connected: events are found by polling"
	}
	h.Ready = h.Database == "ok" && h.Broker == "ok"
	return s
}

// sortedOutboxes returns the outboxes and the patterns, sorted by name.
func (r *Relay) sortedOutboxes() []*outbox {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedFunc(maps.Values(r.outboxes), func(a, b *outbox) int { return strings.Compare(a.name, b.name) })
}
