package admin

import (
	"fmt"
	"strings"
	"testing"
)

func TestDestinationIsComputedFromReportedSettings(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.event("PUBLISHED")
	const report = `insert into relays values ('%s', now() - interval '%s', '{"routing": {"exchange": "%s", "routing_key": "%s", "outbox": "eu"}}')`
	for _, step := range []struct{ statement, want string }{
		{"insert into relays values ('old/1', now(), '{}')", "unknown, unknown: the relay's --exchange and --routing-key decide"},
		{
			fmt.Sprintf(report, "a/1", "2 hours", "shop", "{{.Outbox}}.{{.AggregateType}}.{{.AggregateID}}.{{.Sequence}}"),
			"shop, eu.order.1.1: computed from the settings that relay a/1 reported 2h",
		},
		{fmt.Sprintf(report, "b/1", "1 hour", "", ""), "AMQP's default exchange, order.placed: computed from the settings that relay b/1 reported"},
		{
			"insert into owner (term, instance) values (1, 'a/1')",
			"shop, eu.order.1.1: computed from the settings of the owner, relay a/1; they may have changed since it was sent",
		},
		{"update events set exchange = 'own'", "own, eu.order.1.1: computed"},
		{
			`update relays set report = '{"routing": {"routing_key": "{{slice .AggregateID 5}}"}}'`,
			"own, unknown: with the settings of the owner, relay a/1: the routing key template fails for this event",
		},
		{"update events set routing_key = ''", "own, empty: both are the event's own"},
		{"select redeliver(array(select id from events), 'why', queue => 'billing')", "AMQP's default exchange, billing: it is redelivered only"},
	} {
		b.exec(step.statement)
		d := b.show(id).Destination
		if got := d.DescribeExchange() + ", " + d.DescribeRoutingKey() + ": " + d.Note; !strings.HasPrefix(got, step.want) {
			t.Errorf("after %s:\n%s\nwant\n%s", step.statement, got, step.want)
		}
	}
}
