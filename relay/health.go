package relay

// Health is the state of a relay's connections. Each text is "ok" or describes the problem. `outbox-relay run` serves it as /readyz.
type Health struct {
	// Ready is true if events can be relayed. That does not depend on the listener, because scans find all events, only later.
	Ready    bool   `json:"ready"`
	Database string `json:"database"`
	Broker   string `json:"broker"`
	Listener string `json:"listener"` // "off" with Config.PollOnly
}

// Health returns the last known state, without asking a server. Before and after Run the relay is not ready.
func (r *Relay) Health() Health {
	r.mu.Lock()
	o := r.outbox
	r.mu.Unlock()

	h := Health{Database: "ok", Broker: "ok", Listener: "ok"}
	if o == nil {
		h.Database = "the relay is not running"
	} else if err := o.dispatcher.DatabaseError(); err != nil {
		h.Database = err.Error()
	} else if blocked := o.setup.blockedReason.Load().(string); blocked != "" {
		h.Database = blocked
	}
	switch s := r.publisher.State(); {
	case s.Blocked:
		h.Broker = "blocked: " + s.Reason
	case !s.Connected:
		h.Broker = s.Reason
	}
	switch {
	case r.config.PollOnly:
		h.Listener = "off"
	case o == nil || !o.listener.Connected():
		h.Listener = "not connected: events wait for the fallback scan"
	}
	h.Ready = h.Database == "ok" && h.Broker == "ok"
	return h
}
