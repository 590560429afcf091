package relay

import (
	"github.com/outbox-relay/outbox-relay/event"
)

// addToReport adds the settings of the outbox to the report that the relay saves in the database.
func (o *outbox) addToReport(report *event.Report) {
	e := o.entry
	report.Routing = &event.Routing{Vhost: o.broker.Node().Vhost, Exchange: e.Exchange, RoutingKey: e.RoutingKey, Outbox: o.name}
}
