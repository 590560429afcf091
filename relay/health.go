package relay

import (
	"cmp"
	"maps"
	"slices"

	"github.com/outbox-relay/outbox-relay/sql"
)

// Health is the state of a relay's connections. Each text is "ok" or describes the problem. `outbox-relay run` serves it as /readyz.
type Health struct {
	// Ready is true if events can be relayed. That does not depend on the listener, because scans find all events, only later.
	Ready    bool   `json:"ready"`
	Database string `json:"database"`
	Broker   string `json:"broker"`
	Listener string `json:"listener"` // "off" with Config.PollOnly

	// NotReady contains the reason for each of many outboxes that is not ready, by its name.
	NotReady map[string]string `json:"not_ready,omitempty"`
}

// OutboxState is the state of one outbox.
type OutboxState struct {
	Name   string
	Schema string // a pattern if the relay could not search for the schemas that match it
	Entry  int    // index in Config.Outboxes; 0 without this list
	Health Health
	// IsChecked is false until the relay has found an outbox that it may use. Until then, do not read the schema with the relay's role.
	IsChecked bool
}

// Outboxes returns the last known state of each outbox, sorted by name, without asking a server. Before and after Run there are none.
func (r *Relay) Outboxes() []OutboxState {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.outboxes()
}

func (r *Relay) outboxes() (states []OutboxState) {
	for _, name := range slices.Sorted(maps.Keys(r.members)) {
		if m := r.members[name]; !sql.IsPattern(m.schema) || m.problem != "" {
			states = append(states, OutboxState{
				Name: name, Schema: m.schema, Entry: m.entry.index, Health: m.health(), IsChecked: m.outbox != nil && m.outbox.isChecked.Load(),
			})
		}
	}
	return states
}

// Health returns the last known state, without asking a server. Before and after Run the relay is not ready.
//
// With many outboxes it is the state of the first one that is ready, if there is one. So the relay is ready once it has started them all,
// and for as long as any of them works. It is also ready if no schema matches its pattern.
func (r *Relay) Health() Health {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.members) == 0 {
		return (&member{config: r.config, problem: "the relay is not running"}).health()
	}
	states := r.outboxes()
	if len(states) == 0 {
		r.wasReady = true
		return healthy
	}
	h := states[max(slices.IndexFunc(states, func(s OutboxState) bool { return s.Health.Ready }), 0)].Health
	if !r.config.hasManyOutboxes() {
		return h
	}
	h.Ready = h.Ready && (r.wasReady || !r.starts.hasWaiting())
	r.wasReady = r.wasReady || h.Ready
	h.NotReady = map[string]string{}
	for _, s := range states {
		if s.Health.Database != "ok" {
			h.NotReady[s.Name] = s.Health.Database
		} else if !s.Health.Ready {
			h.NotReady[s.Name] = s.Health.Broker
		}
	}
	return h
}

var healthy = Health{Ready: true, Database: "ok", Broker: "ok", Listener: "ok"}

// health returns the state of a member. The caller holds Relay.mu.
func (m *member) health() Health {
	h, o := healthy, m.outbox
	if o == nil && m.problem == "" { // a pattern
		return h
	}
	if o == nil {
		h.Database, h.Broker = m.problem, "not connected yet"
	} else {
		h.Database = cmp.Or(o.setup.blockedReason.Load().(string), "ok")
		if err := o.dispatcher.DatabaseError(); err != nil {
			h.Database = err.Error()
		}
		switch s := o.entry.publisher.State(); {
		case s.Blocked:
			h.Broker = "blocked: " + s.Reason
		case !s.Connected:
			h.Broker = s.Reason
		}
	}
	switch {
	case m.config.PollOnly:
		h.Listener = "off"
	case o == nil || !o.db.listener.Connected():
		h.Listener = "not connected: events are found by polling"
	}
	h.Ready = h.Database == "ok" && h.Broker == "ok"
	return h
}
