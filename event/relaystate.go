package event

// Routing contains the settings of a relay that decide where an event goes, and what its message says. All relays of an outbox should have
// the same, because any of them may become the owner.
type Routing struct {
	Vhost      string `json:"vhost"`       // RabbitMQ's virtual host
	Exchange   string `json:"exchange"`    // the setting --exchange; "" is AMQP's default exchange
	RoutingKey string `json:"routing_key"` // the setting --routing-key, which is a template
	Outbox     string `json:"outbox"`      // the name of the outbox, as in Event.Outbox, which the template can use

	Nodes   []string `json:"nodes"`   // host and port of each RabbitMQ node in --amqp-url
	Cluster string   `json:"cluster"` // the name that RabbitMQ gave for its cluster; empty until the relay has connected
	// Policies contains the other settings that decide whether and when an event is sent, by the names of their flags, such as after-dead.
	Policies map[string]string `json:"policies"`
}

// RelayState says whether a relay could send events.
type RelayState struct {
	Problems      Problems `json:"problems"`
	UptimeSeconds float64  `json:"uptime_seconds"` // how long the relay has served the outbox
	HasStopped    bool     `json:"has_stopped"`    // whether this is the last report of a relay that was told to stop
	// MayUsePooler is true if the relay's sessions may belong to a pooler. PostgreSQL's list of sessions then does not show whether it runs.
	MayUsePooler bool `json:"may_use_pooler"`
}

// Problems contains the error of each part of a relay that does not work. The other fields are empty.
type Problems struct {
	Database string `json:"database,omitempty"` // why its statements fail
	Broker   string `json:"broker,omitempty"`   // why it has no connection to RabbitMQ, or why RabbitMQ blocks it
	Exchange string `json:"exchange,omitempty"` // why RabbitMQ would refuse events for the configured exchange
	Listener string `json:"listener,omitempty"` // why it gets no notifications
	Reload   string `json:"reload,omitempty"`   // why it does not use the settings that it last read from its config file
	Page     string `json:"page,omitempty"`     // why its operations page and its API can't change events
}
