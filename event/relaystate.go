package event

// Routing contains the settings of a relay that decide where an event goes, and what its message says. All relays of an outbox should have
// the same, because any of them may become the owner.
type Routing struct {
	Vhost      string `json:"vhost"`       // RabbitMQ's virtual host
	Exchange   string `json:"exchange"`    // the setting --exchange; "" is AMQP's default exchange
	RoutingKey string `json:"routing_key"` // the setting --routing-key, which is a template
	Outbox     string `json:"outbox"`      // the name of the outbox, as in Event.Outbox, which the template can use
}
